<?php
use OpenAPI\Client\Api\{LeaseServiceApi, LockServiceApi};
use OpenAPI\Client\Configuration;
use OpenAPI\Client\Model\{AcquireRequest, KeepAliveRequest, Outcome, ReleaseRequest};

// Debian's Guzzle and this loader take the place of Composer.
require "GuzzleHttp/autoload.php";
spl_autoload_register(function (string $class): void {
    if (str_starts_with($class, "OpenAPI\\Client\\")) {
        require strtr($class, ["OpenAPI\\Client" => "lib", "\\" => "/"]) . ".php";
    }
});

$config = (new Configuration())->setHost($argv[1]);
$locks = new LockServiceApi(config: $config);
$name = "orders/42";

[$grant, , $headers] = $locks->lockServiceAcquireWithHttpInfo(new AcquireRequest(["names" => [$name], "ttl" => "10m", "metadata" => []]));
$hold = $grant->getHold();
$cluster = $headers["Distlock-Cluster"][0];

$renewal = (new LeaseServiceApi(config: $config))->leaseServiceKeepAlive(new KeepAliveRequest(["lease_ids" => [$hold->getLeaseId()]]), $cluster);
$renewal->getResults()[0]->getProblem() === null or throw new Exception("not renewed: $renewal");
$locks->lockServiceList(waiting: true)->getLocks() === [] or throw new Exception("the lock has waiters");

$outcome = new Outcome(["succeeded" => true]);
$locks->lockServiceRelease(new ReleaseRequest(["name" => $name, "token" => $hold->getToken(), "outcome" => $outcome]), $cluster);
$locks->lockServiceHistory(name: $name)->getEntries()[0]->getOutcome()->getSucceeded() or throw new Exception("no outcome");
