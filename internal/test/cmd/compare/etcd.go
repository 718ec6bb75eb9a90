package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"golang.org/x/mod/semver"
)

// etcd is the etcd on the PATH, driven by concurrency.Mutex.
type etcd struct{ transport }

// check rejects old versions such as Debian's, which would be an unfair comparison.
func (etcd) check() (string, string, error) {
	const remedy = "put etcd 3.7 or later on your PATH"
	if err := require("etcd", remedy); err != nil {
		return "", "", err
	}
	found := version("etcd", "--version")
	if semver.Compare("v"+found, "v3.7") < 0 {
		return "", "", fmt.Errorf("etcd %s is too old; %s", found, remedy)
	}
	return "etcd", found, nil
}

func (e etcd) command(self member, all []member) ([]string, error) { return e.args(self, all), nil }

func (e etcd) args(self member, all []member) []string {
	clientScheme, peerScheme := "http://", "http://"
	var securityFlags []string
	if e.tls != nil {
		clientScheme = "https://"
		securityFlags = []string{"--cert-file", e.certFile, "--key-file", e.keyFile}
	}
	if e.credentials != "" {
		peerScheme = "https://"
		cert, key, ca := e.credentials.peerFiles(self)
		securityFlags = append(securityFlags, "--peer-cert-file", cert, "--peer-key-file", key, "--peer-trusted-ca-file", ca, "--peer-client-cert-auth",
			"--bcrypt-cost", "4") // the minimum, so that logging in again does not lengthen a failover
	}
	var peers []string
	for _, m := range all {
		peers = append(peers, fmt.Sprintf("n%d=%s%s", m.id, peerScheme, loopback(m.peerPort)))
	}
	clientURL, peerURL := clientScheme+loopback(self.clientPort), peerScheme+loopback(self.peerPort)
	return append([]string{"etcd", "--name", fmt.Sprint("n", self.id), "--data-dir", self.dir,
		"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL,
		"--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL, "--initial-cluster", strings.Join(peers, ",")}, securityFlags...)
}

// Clients log in as root, which is etcd's best case. For any other user, each write checks
// the permissions of all keys of its lease, so workers that keep their locks would get ever slower.
const etcdUser, etcdPassword = "root", "benchmark"

// setUp enables authentication, with etcd's default tokens. They are cheaper to check than its JWTs.
func (e etcd) setUp(ctx context.Context, addresses []string) error {
	if e.credentials == "" {
		return nil
	}
	c, err := e.newClient(addresses...)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.UserAdd(ctx, etcdUser, etcdPassword); err != nil {
		return err
	}
	if _, err := c.UserGrantRole(ctx, etcdUser, "root"); err != nil {
		return err
	}
	_, err = c.AuthEnable(ctx)
	return err
}

func (etcd) withTransport(t transport) crowdSystem { return etcd{t} }

func (e etcd) newClient(addresses ...string) (*clientv3.Client, error) {
	config := clientv3.Config{Endpoints: addresses, TLS: e.tls, DialOptions: e.dialOptions, Logger: zap.NewNop()}
	if e.credentials != "" {
		config.Username, config.Password = etcdUser, etcdPassword
		config.DialTimeout = 5 * time.Second // New logs in, and would wait forever for a member that has exited
	}
	return clientv3.New(config)
}

func (e etcd) heldLocks(ctx context.Context, addresses []string, prefix string) (map[string]bool, error) {
	c, err := e.newClient(addresses...)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	resp, err := c.Get(ctx, "/"+prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	held := map[string]bool{}
	for _, kv := range resp.Kvs {
		name, _, _ := strings.Cut(string(kv.Key[1:]), "/") // the key is /NAME/LEASE
		held[name] = true
	}
	return held, nil
}

func (e etcd) isLeader(ctx context.Context, address string) (bool, error) {
	c, err := e.newClient(address)
	if err != nil {
		return false, err
	}
	defer c.Close()
	if _, err := c.Get(ctx, "ready"); err != nil { // a linearizable read waits until the member has caught up
		return false, err
	}
	status, err := c.Status(ctx, address)
	if err != nil {
		return false, err
	}
	return status.Leader == status.Header.MemberId, nil
}

func (e etcd) term(ctx context.Context, address string) (uint64, error) {
	c, err := e.newClient(address)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	status, err := c.Status(ctx, address)
	if err != nil {
		return 0, err
	}
	return status.RaftTerm, nil
}

func (e etcd) connect(ctx context.Context, addresses []string, ttl time.Duration) (session, error) {
	c, err := e.newClient(addresses...)
	if err != nil {
		return nil, err
	}
	s, err := concurrency.NewSession(c, concurrency.WithTTL(int(ttl.Seconds())), concurrency.WithContext(ctx))
	if err != nil {
		c.Close()
		return nil, err
	}
	return etcdSession{s}, nil
}

type etcdSession struct{ *concurrency.Session }

func (s etcdSession) acquire(ctx context.Context, name string) (func() error, error) {
	m := concurrency.NewMutex(s.Session, "/"+name)
	return func() error { return m.Unlock(ctx) }, m.Lock(ctx)
}

func (s etcdSession) lost() <-chan struct{} { return s.Done() }

func (s etcdSession) close(context.Context) {
	s.Close()
	s.Client().Close()
}

// etcdWithoutLogin has TLS for clients and members, but no authentication. Under contention, Mutex.Lock can fail with "invalid auth token".
type etcdWithoutLogin struct{ etcd }

func (etcdWithoutLogin) setUp(context.Context, []string) error { return nil }

// etcdTransaction is etcd's fastest lock: one transaction that creates a key unless it exists. It cannot wait for a busy lock.
type etcdTransaction struct{ etcd }

func (e etcdTransaction) check() (string, string, error) {
	_, _, err := e.etcd.check()
	return "etcd, bare transaction", "", err
}

func (e etcdTransaction) connect(ctx context.Context, addresses []string, ttl time.Duration) (session, error) {
	s, err := e.etcd.connect(ctx, addresses, ttl)
	if err != nil {
		return nil, err
	}
	return transactionSession{s.(etcdSession)}, nil
}

type transactionSession struct{ etcdSession }

func (s transactionSession) acquire(ctx context.Context, name string) (func() error, error) {
	createdAt := func(revision int64) clientv3.Txn {
		return s.Client().Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(name), "=", revision))
	}
	created, err := createdAt(0).Then(clientv3.OpPut(name, "", clientv3.WithLease(s.Lease()))).Commit()
	if err != nil {
		return nil, err
	}
	if !created.Succeeded {
		return nil, fmt.Errorf("lock %s is busy", name)
	}
	return func() error {
		_, err := createdAt(created.Header.Revision).Then(clientv3.OpDelete(name)).Commit()
		return err
	}, nil
}
