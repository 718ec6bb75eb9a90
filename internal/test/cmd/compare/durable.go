package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/distlock/distlock/internal/test/kit/slowdisk"
)

// durableServers is two distlock servers and a Redis server that sync every write to the same disk.
type durableServers struct {
	plain, secure durableDistlock
	redis         string // its address
	dir           string
	disk          *slowdisk.Disk // nil if syncs are not delayed
	processes     []*process
}

type durableDistlock struct {
	transport
	grpc, http string // addresses
}

// clientCommand returns the beginning of a command line that sets the client variables for this server.
func (d durableDistlock) clientCommand() []string {
	scheme, tokenFile := "http://", ""
	if d.credentials != "" {
		scheme, tokenFile = "https://", d.credentials.file("jobs.token")
	}
	return []string{"env", "DISTLOCK_ENDPOINTS=" + d.grpc, "DISTLOCK_URL=" + scheme + d.http, "DISTLOCK_TLS_CA=" + d.caFile, "DISTLOCK_TOKEN_FILE=" + tokenFile}
}

// start starts the servers, and adds syncDelay to their syncs. The caller must call stop even if it fails.
func (s *durableServers) start(ctx context.Context, b build, syncDelay time.Duration) (err error) {
	if s.dir, err = dataDir(); err != nil {
		return err
	}
	if s.secure.transport, err = newSecureTransport(ctx, b.path, filepath.Join(s.dir, "credentials")); err != nil {
		return err
	}
	if syncDelay > 0 {
		if s.disk, err = slowdisk.New(); err != nil {
			return err
		}
		s.disk.SetDelay(syncDelay)
	}
	ports, err := freePorts(5)
	if err != nil {
		return err
	}
	s.redis = loopback(ports[4])
	commands := [][]string{durableRedisCommand(s.dir, "--port", fmt.Sprint(ports[4]))}
	for i, d := range []*durableDistlock{&s.plain, &s.secure} {
		self := member{id: 1, dir: filepath.Join(s.dir, fmt.Sprint(i)), clientPort: ports[2*i]}
		d.grpc, d.http = loopback(self.clientPort), loopback(ports[2*i+1])
		args := distlock{build: b, transport: d.transport}.args(self, []member{self})
		commands = append(commands, slices.Concat(args, []string{"--http-address", d.http}))
	}
	for _, args := range commands {
		p, err := s.startProcess(args)
		if err != nil {
			return err
		}
		s.processes = append(s.processes, p)
	}
	for _, port := range ports {
		if err := waitUntil(ctx, listens(port), s.processes...); err != nil {
			return fmt.Errorf("starting distlock and Redis: %w", err)
		}
	}
	return nil
}

// durableRedisCommand returns the command line of a Redis server that syncs every write.
func durableRedisCommand(dir string, flags ...string) []string {
	return append([]string{"redis-server", "--bind", "127.0.0.1", "--dir", dir, "--save", "", "--appendonly", "yes", "--appendfsync", "always"}, flags...)
}

func (s *durableServers) startProcess(args []string) (*process, error) {
	if s.disk == nil {
		return startProcess(args)
	}
	return startProcessWith(s.disk.Start, args)
}

func (s *durableServers) stop() {
	for _, p := range s.processes {
		p.kill()
	}
	if s.disk != nil {
		s.disk.Close()
	}
	os.RemoveAll(s.dir)
}
