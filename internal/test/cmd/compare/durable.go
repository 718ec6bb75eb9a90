package main

import (
	"context"
	"fmt"
	"os"
	"slices"
)

// durableServers is a distlock server and a Redis server that sync every write to the same disk.
type durableServers struct {
	grpc, http, redis string // addresses
	dir               string
	processes         []*process
}

func startDurableServers(ctx context.Context, b build) (*durableServers, error) {
	ports, err := freePorts(3)
	if err != nil {
		return nil, err
	}
	dir, err := dataDir()
	if err != nil {
		return nil, err
	}
	s := &durableServers{grpc: loopback(ports[0]), http: loopback(ports[1]), redis: loopback(ports[2]), dir: dir}
	for _, args := range [][]string{
		slices.Concat([]string{b.path, "--run-async", "--address", "127.0.0.1", "--port", fmt.Sprint(ports[0]),
			"--http-address", s.http, "--data-dir", dir + "/distlock"}, b.flags),
		{"redis-server", "--bind", "127.0.0.1", "--port", fmt.Sprint(ports[2]), "--dir", dir, "--save", "", "--appendonly", "yes", "--appendfsync", "always"},
	} {
		p, err := startProcess(args)
		if err != nil {
			s.stop()
			return nil, err
		}
		s.processes = append(s.processes, p)
	}
	for _, port := range ports {
		if err := waitUntil(ctx, listens(port), s.processes...); err != nil {
			s.stop()
			return nil, fmt.Errorf("starting distlock and Redis: %w", err)
		}
	}
	return s, nil
}

func (s *durableServers) stop() {
	for _, p := range s.processes {
		p.kill()
	}
	os.RemoveAll(s.dir)
}
