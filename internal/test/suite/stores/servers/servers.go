// Package servers starts PostgreSQL, MySQL or MariaDB, Redis and etcd for tests. Each server is a child
// of the test process, listens on a free loopback port and keeps its data in a temporary directory.
package servers

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	_ "github.com/go-sql-driver/mysql" // driver "mysql"
	_ "github.com/jackc/pgx/v5/stdlib" // driver "pgx"
	"github.com/redis/go-redis/v9"

	"github.com/distlock/distlock/internal/test/kit/porttest"
)

// Server is a running server. Stop shuts it down and removes its data.
type Server struct {
	// DSN is the server's address: a data source name for sql.Open, or else host:port.
	DSN string

	as     *syscall.Credential
	args   []string
	ping   func(ctx context.Context, dsn string) error
	cmd    *exec.Cmd
	dir    string
	log    *lockedBuffer
	exited chan struct{}
	err    error // the process's exit error; valid once exited is closed
	quit   syscall.Signal
	crash  syscall.Signal

	releasePort func()
}

// Pid returns the server's process ID.
func (s *Server) Pid() int { return s.cmd.Process.Pid }

// Crash terminates the server without a clean shutdown, and waits for it to exit.
func (s *Server) Crash() error {
	if err := s.cmd.Process.Signal(s.crash); err != nil {
		return err
	}
	<-s.exited
	return nil
}

// Restart starts a server that has exited, with the same port and data.
func (s *Server) Restart() error { return s.run() }

// Stop shuts the server down, waits for it to exit and removes its data.
func (s *Server) Stop() error {
	s.cmd.Process.Signal(s.quit)
	select {
	case <-s.exited:
	case <-time.After(20 * time.Second):
		s.cmd.Process.Kill()
		<-s.exited
	}
	s.releasePort()
	return os.RemoveAll(s.dir)
}

// Durable selects whether a server syncs every commit to disk. Tests of ordering do not need that, and
// run ten times faster without it.
type Durable bool

// Postgres starts PostgreSQL.
func Postgres(durable Durable) (*Server, error) {
	initdb, err := find("initdb", "postgresql", "/usr/lib/postgresql/*/bin/initdb")
	if err != nil {
		return nil, err
	}
	postgres, err := find("postgres", "postgresql", "/usr/lib/postgresql/*/bin/postgres")
	if err != nil {
		return nil, err
	}
	as, err := asUser("postgres")
	if err != nil {
		return nil, err
	}
	dir, err := tempDir(as)
	if err != nil {
		return nil, err
	}
	data := filepath.Join(dir, "data")
	if err := run(as, dir, initdb, "--pgdata", data, "--username", "test", "--auth", "trust", "--encoding", "UTF8", "--no-sync"); err != nil {
		os.RemoveAll(dir)
		return nil, err
	}
	s, err := start(as, dir, func(port string) ([]string, string) {
		args := []string{postgres, "-D", data, "-p", port, "-k", dir, "-c", "listen_addresses=127.0.0.1", "-c", "max_connections=200",
			"-c", "max_prepared_transactions=2"}
		if !durable {
			args = append(args, "-c", "fsync=off", "-c", "synchronous_commit=off", "-c", "full_page_writes=off")
		}
		return args, "postgres://test@127.0.0.1:" + port + "/postgres?sslmode=disable"
	}, pingSQL("pgx"))
	if err == nil {
		// SIGINT is a fast shutdown. SIGQUIT is an immediate one, after which the server recovers from its
		// log. SIGKILL would leave child processes behind.
		s.quit, s.crash = syscall.SIGINT, syscall.SIGQUIT
	}
	return s, err
}

// PgBouncer starts a pooler in transaction mode in front of a PostgreSQL server. It logs in as its client's role, with at most poolSize connections each.
// Each setting is a further line of its configuration.
func PgBouncer(postgres *Server, poolSize int, settings ...string) (*Server, error) {
	pgbouncer, err := find("pgbouncer", "pgbouncer", "/usr/sbin/pgbouncer")
	if err != nil {
		return nil, err
	}
	target, err := url.Parse(postgres.DSN)
	if err != nil {
		return nil, err
	}
	dir, err := tempDir(postgres.as)
	if err != nil {
		return nil, err
	}
	return start(postgres.as, dir, func(port string) ([]string, string) {
		config := filepath.Join(dir, "pgbouncer.ini")
		text := fmt.Sprintf(pgbouncerConfig, target.Port(), port, poolSize) + strings.Join(settings, "\n")
		_ = os.WriteFile(config, []byte(text), 0o644) // pgbouncer reports a missing file
		// Prepared statements do not survive transaction pooling.
		return []string{pgbouncer, config}, "postgres://test@127.0.0.1:" + port + "/postgres?sslmode=disable&default_query_exec_mode=exec"
	}, pingSQL("pgx"))
}

const pgbouncerConfig = `[databases]
* = host=127.0.0.1 port=%s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %s
unix_socket_dir =
auth_type = trust
auth_user = test
auth_query = SELECT $1::text, ''
pool_mode = transaction
default_pool_size = %d
log_connections = 0
log_disconnections = 0
`

// MySQLName returns the name of the server that [MySQL] starts: "MySQL" if the mysqld in PATH is not MariaDB's, and otherwise "MariaDB".
var MySQLName = sync.OnceValue(func() string {
	version, err := exec.Command("mysqld", "--no-defaults", "--version").Output()
	if errors.Is(err, exec.ErrNotFound) || bytes.Contains(version, []byte("MariaDB")) {
		return "MariaDB"
	}
	return "MySQL" // even if mysqld is broken, so that the tests fail instead of using another server
})

// MySQL starts MySQL or MariaDB, as [MySQLName] reports.
func MySQL(durable Durable) (*Server, error) {
	server, install, err := mysqlCommands()
	if err != nil {
		return nil, err
	}
	as, err := asUser("mysql")
	if err != nil {
		return nil, err
	}
	dir, err := tempDir(as)
	if err != nil {
		return nil, err
	}
	datadir := "--datadir=" + filepath.Join(dir, "data")
	if err := run(as, dir, install[0], append(install[1:], datadir)...); err != nil {
		os.RemoveAll(dir)
		return nil, err
	}
	return start(as, dir, func(port string) ([]string, string) {
		setup := filepath.Join(dir, "setup.sql")
		_ = os.WriteFile(setup, []byte("CREATE DATABASE IF NOT EXISTS test;\n"), 0o644) // the server reports a missing file
		args := append(server, datadir, "--socket="+filepath.Join(dir, "socket"), "--pid-file="+filepath.Join(dir, "pid"), "--init-file="+setup,
			"--bind-address=127.0.0.1", "--port="+port, "--max-connections=200")
		if !durable {
			args = append(args, "--innodb-flush-log-at-trx-commit=0", "--innodb-flush-method=O_DSYNC", "--innodb-doublewrite=0", "--sync-binlog=0")
		}
		return args, "root@tcp(127.0.0.1:" + port + ")/test"
	}, pingSQL("mysql"))
}

// mysqlCommands returns the commands that run the server and create its data directory.
func mysqlCommands() (server, install []string, err error) {
	if MySQLName() == "MySQL" {
		// The X Plugin would listen on a fixed port.
		return []string{"mysqld", "--no-defaults", "--mysqlx=OFF"}, []string{"mysqld", "--no-defaults", "--initialize-insecure"}, nil
	}
	installDB, err := find("mariadb-install-db", "mariadb-server", "/usr/bin/mariadb-install-db")
	if err != nil {
		return nil, nil, err
	}
	mariadbd, err := find("mariadbd", "mariadb-server", "/usr/sbin/mariadbd")
	if err != nil {
		return nil, nil, err
	}
	return []string{mariadbd, "--no-defaults"}, []string{installDB, "--no-defaults", "--auth-root-authentication-method=normal"}, nil
}

// Redis starts Redis; args are added to its command line.
func Redis(durable Durable, args ...string) (*Server, error) {
	server, err := find("redis-server", "redis-server", "")
	if err != nil {
		return nil, err
	}
	dir, err := tempDir(nil)
	if err != nil {
		return nil, err
	}
	return start(nil, dir, func(port string) ([]string, string) {
		all := []string{server, "--port", port, "--bind", "127.0.0.1", "--dir", dir, "--save", "", "--maxmemory-policy", "noeviction"}
		if durable {
			all = append(all, "--appendonly", "yes", "--appendfsync", "always")
		}
		return append(all, args...), "127.0.0.1:" + port
	}, func(ctx context.Context, address string) error {
		c := redis.NewClient(&redis.Options{Addr: address, MaxRetries: -1})
		defer c.Close()
		return c.Ping(ctx).Err()
	})
}

// Etcd starts a single-member etcd cluster, which always syncs every write to disk.
func Etcd() (*Server, error) {
	etcd, err := find("etcd", "etcd-server", "")
	if err != nil {
		return nil, err
	}
	dir, err := tempDir(nil)
	if err != nil {
		return nil, err
	}
	return start(nil, dir, func(port string) ([]string, string) {
		const peerURL = "http://127.0.0.1:0" // the peer URL, which no other member uses
		at := "http://127.0.0.1:" + port
		return []string{etcd, "--data-dir", filepath.Join(dir, "data"), "--listen-client-urls", at, "--advertise-client-urls", at,
			"--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL, "--initial-cluster", "default=" + peerURL}, "127.0.0.1:" + port
	}, connects)
}

func connects(ctx context.Context, address string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err == nil {
		conn.Close()
	}
	return err
}

func pingSQL(driver string) func(context.Context, string) error {
	return func(ctx context.Context, dsn string) error {
		db, err := sql.Open(driver, dsn)
		if err != nil {
			return err
		}
		defer db.Close()
		return db.PingContext(ctx)
	}
}

// find returns the path of a program in PATH or else of its newest installed version, or an error that says what to install.
func find(name, debian, pattern string) (string, error) {
	if path, err := exec.LookPath(name); err == nil {
		return path, nil
	}
	if found, err := filepath.Glob(pattern); err == nil && len(found) > 0 {
		return found[len(found)-1], nil
	}
	return "", &Missing{name, debian}
}

// Missing is the error for a server program that is not installed.
type Missing struct{ Name, Debian string }

func (m *Missing) Error() string {
	return fmt.Sprintf("%s is not installed, and these tests need real servers; "+
		"run apt-get install postgresql pgbouncer mariadb-server redis-server etcd-server (missing package: %s)", m.Name, m.Debian)
}

// asUser returns the credentials to run a server with, or nil for the test's own. PostgreSQL refuses to
// run as root.
func asUser(name string) (*syscall.Credential, error) {
	if os.Getuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup(name)
	if errors.As(err, new(user.UnknownUserError)) {
		u, err = user.Lookup("nobody")
	}
	if err != nil {
		return nil, err
	}
	uid, err := strconv.ParseUint(u.Uid, 10, 32)
	if err != nil {
		return nil, err
	}
	gid, err := strconv.ParseUint(u.Gid, 10, 32)
	if err != nil {
		return nil, err
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, nil
}

func tempDir(as *syscall.Credential) (string, error) {
	dir, err := os.MkdirTemp("", "distlock-store")
	if err == nil && as != nil {
		err = os.Chown(dir, int(as.Uid), int(as.Gid))
	}
	return dir, err
}

func command(as *syscall.Credential, dir string, name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "HOME="+dir, "LC_ALL=C")
	cmd.SysProcAttr = attr(as)
	return cmd
}

func run(as *syscall.Credential, dir string, name string, args ...string) error {
	if out, err := command(as, dir, name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", name, err, out)
	}
	return nil
}

// start starts a server on a reserved port, and waits until it responds.
func start(as *syscall.Credential, dir string, args func(port string) (args []string, dsn string), ping func(ctx context.Context, dsn string) error) (*Server, error) {
	port, releasePort, err := porttest.Reserve()
	if err != nil {
		os.RemoveAll(dir)
		return nil, err
	}
	all, dsn := args(port)
	s := &Server{
		DSN: dsn, as: as, args: all, ping: ping, dir: dir, log: new(lockedBuffer),
		quit: syscall.SIGTERM, crash: syscall.SIGKILL, releasePort: releasePort,
	}
	if err := s.run(); err != nil {
		releasePort()
		os.RemoveAll(dir)
		return nil, err
	}
	return s, nil
}

// run starts the process and waits until it responds.
func (s *Server) run() error {
	s.cmd, s.exited = command(s.as, s.dir, s.args[0], s.args[1:]...), make(chan struct{})
	s.cmd.Stdout, s.cmd.Stderr = s.log, s.log
	if err := s.cmd.Start(); err != nil {
		return err
	}
	go func() {
		s.err = s.cmd.Wait()
		close(s.exited)
	}()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for {
		err := s.ping(ctx, s.DSN)
		if err == nil {
			return nil
		}
		select {
		case <-s.exited:
			return fmt.Errorf("%s exited: %w\n%s", s.args[0], s.err, s.log)
		case <-ctx.Done():
			s.cmd.Process.Kill()
			<-s.exited
			return fmt.Errorf("%s is not responding: %w\n%s", s.args[0], err, s.log)
		case <-time.After(50 * time.Millisecond): // poll until it is listening
		}
	}
}

// lockedBuffer collects a server's output. It is safe for concurrent use.
type lockedBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

var _ io.Writer = (*lockedBuffer)(nil)

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}
