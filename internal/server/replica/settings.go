package replica

import (
	"time"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/lease"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// MemberSettings returns the ID, version, policy and settings of each member that responds.
// Unlike Members, it causes no disk writes.
func (r *Replica) MemberSettings() (list []lease.Member) {
	answers := r.queryOthers(r.servers(), time.Second)
	answers[r.self] = r.about()
	for id, about := range answers {
		list = append(list, lease.Member{ID: peer.Name(id), Version: about.GetVersion(), Policy: about.GetPolicy(), Settings: settingsOf(about)})
	}
	return list
}

func (c *core) ownSettings() map[string]*peerpb.Setting {
	if c.cfg.Settings == nil {
		return nil
	}
	settings := make(map[string]*peerpb.Setting)
	for name, s := range c.cfg.Settings() {
		settings[name] = &peerpb.Setting{Value: s.Value, Digest: []byte(s.Digest)}
	}
	return settings
}

func settingsOf(about *peerpb.AboutResponse) map[string]lease.Setting {
	settings := make(map[string]lease.Setting)
	for name, s := range about.GetSettings() {
		settings[name] = lease.Setting{Value: s.GetValue(), Digest: string(s.GetDigest())}
	}
	return settings
}
