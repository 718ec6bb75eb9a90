//go:build examples

package examples

import (
	"net/url"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/nettest"
)

// startFailingPostgres returns a shell prefix that sets DATABASE_URL, and a function that silences the open connections as a failover does.
func startFailingPostgres(t *testing.T) (env string, failOver func()) {
	address, err := url.Parse(startPostgres(t))
	check(t, err)
	network := nettest.New(t, address.Host)
	address.Host = network.Address(address.Host)
	return "export DATABASE_URL='" + address.String() + "'; ", network.Swallow
}

func testDatabaseFailover(t *testing.T) {
	t.Parallel()
	for name, command := range workerCommands {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := startLockServer(t)
			env, failOver := startFailingPostgres(t)
			gate, err := srv.locks.Acquire(t.Context(), "counters/1")
			check(t, err)
			worker := srv.start(env + command)
			worker.await("is waiting")
			failOver()
			check(t, gate.Release(t.Context()))
			worker.await("python stopped|Query read timeout")
			worker.exits(1)
		})
	}
	t.Run("service", func(t *testing.T) {
		t.Parallel()
		srv := startLockServer(t)
		env, failOver := startFailingPostgres(t)
		service := srv.start(env + command(t, "examples/service") + ` -listen 127.0.0.1:0 -database "$DATABASE_URL"`)
		catalog := service.await(`listening on (\S+)`)[1] + "/catalogs/fruit"
		for _, request := range []string{"curl -fs -XPUT -d plums ", "curl -fs "} {
			failOver()
			srv.start("until " + request + catalog + "; do :; done").exits(0)
		}
	})
	t.Run("outbox", func(t *testing.T) {
		t.Parallel()
		srv := startLockServer(t)
		env, failOver := startFailingPostgres(t)
		psql := func(statements string) { srv.start(env + `psql "$DATABASE_URL" -c "` + statements + `"`).exits(0) }
		srv.start(env + command(t, "schema.sql")).exits(0)
		psql("DELETE FROM tenants WHERE name <> 'ada'")
		worker := srv.start(env + command(t, "examples/outbox ."))
		worker.await("starting ada")
		psql("DELETE FROM tenants") // so that it is the list's query that gets a dead connection
		worker.await("stopped ada")
		failOver()
		psql("INSERT INTO tenants VALUES ('new'); INSERT INTO outbox (tenant, body) VALUES ('new', '')")
		worker.await(`published message \d+ of new`)
	})
}
