package main

import (
	"fmt"
	"strings"
)

const installEtcd = "put etcd 3.7 on your PATH"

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
