import org.openapitools.client.*;
import org.openapitools.client.api.*;
import org.openapitools.client.model.*;

public class Program {
    public static void main(String[] args) throws ApiException {
        ApiClient client = new ApiClient().setBasePath(args[0]);
        LockServiceApi locks = new LockServiceApi(client);
        String name = "orders/42";

        ApiResponse<AcquireResponse> grant = locks.lockServiceAcquireWithHttpInfo(new AcquireRequest().addNamesItem(name).ttl("10m"), null);
        Hold hold = grant.getData().getHold();
        String cluster = grant.getHeaders().get("Distlock-Cluster").get(0);

        KeepAliveResponse renewal = new LeaseServiceApi(client).leaseServiceKeepAlive(new KeepAliveRequest().addLeaseIdsItem(hold.getLeaseId()), cluster);
        if (renewal.getResults().get(0).getProblem() != null) {
            throw new AssertionError("not renewed: " + renewal);
        }

        locks.lockServiceRelease(new ReleaseRequest().name(name).token(hold.getToken()).outcome(new Outcome().succeeded(true)), cluster);
    }
}
