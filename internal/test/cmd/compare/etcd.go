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
type etcd struct{}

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

func (etcd) command(self member, all []member) ([]string, error) { return etcdCommand(self, all), nil }

func etcdCommand(self member, all []member) []string {
	var peers []string
	for _, m := range all {
		peers = append(peers, fmt.Sprintf("n%d=http://%s", m.id, loopback(m.peerPort)))
	}
	clientURL, peerURL := "http://"+loopback(self.clientPort), "http://"+loopback(self.peerPort)
	return []string{"etcd", "--name", fmt.Sprint("n", self.id), "--data-dir", self.dir,
		"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL,
		"--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL, "--initial-cluster", strings.Join(peers, ",")}
}

func etcdClient(addresses ...string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: addresses, Logger: zap.NewNop()})
}

func (etcd) isLeader(ctx context.Context, address string) (bool, error) {
	c, err := etcdClient(address)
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

func (etcd) term(ctx context.Context, address string) (uint64, error) {
	c, err := etcdClient(address)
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

func (etcd) connect(ctx context.Context, addresses []string, ttl time.Duration) (session, error) {
	c, err := etcdClient(addresses...)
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
