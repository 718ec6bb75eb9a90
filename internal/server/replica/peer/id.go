package peer

import (
	"crypto/rand"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
)

// Each data directory gets a random incarnation when it is created. A member's ID combines its
// name and that incarnation, and is used in raft's configurations, handshakes and RPCs.
// Directories created by the earliest builds have no incarnation, so their members use the bare
// name.
const (
	incarnationSeparator = "#"
	incarnationLength    = 16 // hexadecimal digits
)

// RandomID returns 16 random hexadecimal digits: an incarnation, a nonce or a cluster ID.
func RandomID() string {
	var random [incarnationLength / 2]byte
	rand.Read(random[:])
	return hex.EncodeToString(random[:])
}

// ID returns the ID of a member.
func ID(name, incarnation string) raft.ServerID {
	if incarnation == "" {
		return raft.ServerID(name)
	}
	return raft.ServerID(name + incarnationSeparator + incarnation)
}

// SplitID returns a member's name and its incarnation, which is empty for a bare name.
func SplitID(id raft.ServerID) (name, incarnation string) {
	i := strings.LastIndex(string(id), incarnationSeparator)
	incarnation = string(id[i+1:])
	if _, err := hex.DecodeString(incarnation); i < 0 || err != nil || len(incarnation) != incarnationLength {
		return string(id), ""
	}
	return string(id[:i]), incarnation
}

// Name returns a member's name.
func Name(id raft.ServerID) string {
	name, _ := SplitID(id)
	return name
}

// Find returns the server of a configuration that has the given ID or name.
func Find(c raft.Configuration, name string) (raft.Server, bool) {
	i := slices.IndexFunc(c.Servers, func(s raft.Server) bool { return string(s.ID) == name })
	if i < 0 {
		i = slices.IndexFunc(c.Servers, func(s raft.Server) bool { return Name(s.ID) == name })
	}
	if i < 0 {
		return raft.Server{}, false
	}
	return c.Servers[i], true
}

// Addresses returns the peer addresses of a configuration's members, by name.
func Addresses(c raft.Configuration) map[string]string {
	members := make(map[string]string)
	for _, s := range c.Servers {
		members[Name(s.ID)] = string(s.Address)
	}
	return members
}

// Endpoint is a member and its address. A caller names the member that it wants, so that no
// other node at that address can answer in its place.
type Endpoint struct {
	ID      raft.ServerID `json:"id"`
	Address string        `json:"address"`
}

// EndpointOf returns the endpoint of a server in a configuration.
func EndpointOf(s raft.Server) Endpoint { return Endpoint{s.ID, string(s.Address)} }
