require "openapi_client"
include OpenapiClient

OpenapiClient.configure { |config| config.scheme, config.host = ARGV[0].split("://") }
locks = LockServiceApi.new
name = "orders/42"

grant, _, headers = locks.lock_service_acquire_with_http_info(AcquireRequest.new(names: [name], ttl: "10m", metadata: {}))
hold = grant.hold
cluster = { distlock_cluster: headers["Distlock-Cluster"] }

renewal = LeaseServiceApi.new.lease_service_keep_alive(KeepAliveRequest.new(lease_ids: [hold.lease_id]), cluster)
raise "not renewed: #{renewal}" if renewal.results[0].problem
raise "the lock has waiters" unless locks.lock_service_list(waiting: true).locks.empty?

locks.lock_service_release(ReleaseRequest.new(name: name, token: hold.token, outcome: Outcome.new(succeeded: true)), cluster)
raise "no outcome" unless locks.lock_service_history(name: name).entries[0].outcome.succeeded
