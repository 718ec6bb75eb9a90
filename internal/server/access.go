package server

import (
	"sync/atomic"

	"github.com/distlock/distlock/internal/auth"
)

// access is who may do what, and what is recorded of it.
type access struct {
	policy atomic.Pointer[auth.Policy] // nil where everybody may do everything
	tokens *auth.Tokens
	audit  *auth.Audit
}

// open reads the files of the policy and the tokens, and returns all that is wrong.
func (a *access) open(cfg *Config) (list []*reloaded, faults []error) {
	if cfg.Policy != "" {
		list = append(list, &reloaded{name: "policy", what: "the rules of the policy", files: []string{cfg.Policy}, read: func() error {
			p, err := auth.Load(cfg.Policy)
			if err != nil {
				return err // and the policy that there is stays: nil would allow everything
			}
			a.policy.Store(p)
			return nil
		}})
	}
	if cfg.Tokens != "" {
		list = append(list, &reloaded{name: "tokens", what: "the tokens", files: []string{cfg.Tokens}, read: func() error {
			if a.tokens == nil {
				var err error
				a.tokens, err = auth.LoadTokens(cfg.Tokens, cfg.Clock)
				return err
			}
			return a.tokens.Reload()
		}})
	}
	for _, r := range list {
		if err := r.load(); err != nil {
			faults = append(faults, err)
		}
	}
	if err := auth.CheckAudit(cfg.AuditLog); err != nil {
		faults = append(faults, err)
	}
	return list, faults
}

func (a *access) recordReload(name string, err error) {
	e := auth.Event{Outcome: auth.Done, Note: "reload: " + name}
	if err != nil {
		e.Outcome, e.Reason = auth.Failed, err.Error()
	}
	a.audit.Record(e)
}
