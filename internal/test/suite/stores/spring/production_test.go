//go:build java && linux

package spring

import (
	"database/sql"
	"net/url"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/nettest"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/suite/stores/exampletest"
	"github.com/distlock/distlock/internal/test/suite/stores/servers"
)

// production is a deployment on the production guide's server. It reaches its database through a proxy.
type production struct {
	*deployment
	server *exampletest.Server
	proxy  *nettest.Faulty
	dsn    string
}

func newProduction(t *testing.T, jar, prefix string) production {
	postgres, err := servers.Postgres(false)
	check(t, err)
	t.Cleanup(func() { postgres.Stop() })
	db, err := sql.Open("pgx", postgres.DSN)
	check(t, err)
	t.Cleanup(func() { db.Close() })
	database, err := url.Parse(strings.TrimPrefix(jdbcURL(t, postgres.DSN), "jdbc:"))
	check(t, err)
	proxy := nettest.New(t, database.Host)
	database.Host = proxy.Address(database.Host)
	srv := exampletest.StartProduction(t, prefix)
	srv.Env = append(srv.Env, "JDBC_URL=jdbc:"+database.String())
	// A pool needs five seconds to discard each silent connection, so a small one saves time.
	command := []string{"-jar", jar, "--spring.datasource.hikari.maximum-pool-size=2"}
	return production{deployment: &deployment{t: t, db: db, command: command, env: srv.Env}, server: srv, proxy: proxy, dsn: postgres.DSN}
}

// silenceDatabase makes the open connections silent, as a failover does, while a statement on the table awaits its response.
func (p production) silenceDatabase(table string) {
	blocker, err := p.db.BeginTx(p.t.Context(), nil)
	check(p.t, err)
	_, err = blocker.ExecContext(p.t.Context(), "LOCK TABLE "+table)
	check(p.t, err)
	process.Await(p.t, "a blocked statement", func() bool { return p.count("SELECT count(*) FROM pg_locks WHERE NOT granted") > 0 })
	p.proxy.Swallow()
	check(p.t, blocker.Rollback())
}

func TestJavaReportInProduction(t *testing.T) {
	t.Parallel()
	p := newProduction(t, buildExample(t, ""), "shedlock/")
	// With the example's setting, PostgreSQL would close the idle connection, which a failed host cannot do.
	p.command = append(p.command, "--spring.datasource.hikari.connection-init-sql=SELECT 1")
	p.startInstance()
	first := p.nextRun(task{})
	p.silenceDatabase("report_pages")
	p.nextRun(first)
}

func TestJavaOutboxInProduction(t *testing.T) {
	t.Parallel()
	_, project := copyExample(t, "spring-outbox", "")
	run(t, project, "mvn -q package -Dmaven.test.skip")
	p := newProduction(t, project+"/target/outbox.jar", "outbox/")
	createOutbox(t, p.dsn)
	addMessages := func() {
		_, err := p.db.ExecContext(t.Context(), "INSERT INTO outbox (tenant, body) SELECT name, '' FROM tenants")
		check(t, err)
	}
	drain := func() {
		addMessages()
		process.Await(t, "an empty outbox", func() bool { return p.count("SELECT count(*) FROM outbox") == 0 })
	}

	addMessages()
	e := exampletest.Example{Command: "java " + strings.Join(p.command, " "), Lock: "outbox/items/ada", Working: "published a message of ada"}
	p.server.CheckBusy(t, e)
	p.server.CheckBroken(t, e)

	p.startInstance()
	drain()
	p.silenceDatabase("outbox")
	drain()
}
