using Org.OpenAPITools.Api;
using Org.OpenAPITools.Client;
using Org.OpenAPITools.Extensions;
using Org.OpenAPITools.Model;

var services = new ServiceCollection().AddLogging();
services.AddApi(options =>
{
    options.AddTokens(new BearerToken("")); // the client does not start without a token
    options.AddApiHttpClients(client => client.BaseAddress = new Uri(args[0]));
});
var provider = services.BuildServiceProvider();
var locks = provider.GetRequiredService<ILockServiceApi>();
var name = "orders/42";

var grant = await locks.LockServiceAcquireAsync(new AcquireRequest { Names = [name], Ttl = "10m" });
var hold = grant.Ok()?.Hold ?? throw new Exception($"not granted: {grant.RawContent}");
var cluster = grant.Headers.GetValues("Distlock-Cluster").Single();

var renewal = await provider.GetRequiredService<ILeaseServiceApi>().LeaseServiceKeepAliveAsync(new KeepAliveRequest { LeaseIds = [hold.LeaseId] }, cluster);
if (renewal.Ok()!.Results[0].Problem != null) throw new Exception($"not renewed: {renewal.RawContent}");
if ((await locks.LockServiceListAsync(waiting: true)).Ok()!.Locks.Count != 0) throw new Exception("the lock has waiters");

await locks.LockServiceReleaseAsync(new ReleaseRequest { Name = name, Token = hold.Token, Outcome = new Outcome { Succeeded = true } }, cluster);
if ((await locks.LockServiceHistoryAsync(name: name)).Ok()!.Entries[0].Outcome!.Succeeded != true) throw new Exception("no outcome");
