package server

import (
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/auth"
)

// access holds the access policy, the tokens and the audit log.
type access struct {
	policy atomic.Pointer[auth.Policy] // nil allows everything
	tokens *auth.Tokens
	audit  *auth.Audit
}

// open loads the policy and token files, checks the audit log path, and returns all errors.
func (a *access) open(cfg *Config) (list []*reloadable, errs []error) {
	if cfg.Policy != "" {
		list = append(list, &reloadable{name: "policy", what: "policy", files: []string{cfg.Policy}, read: func() error {
			p, err := auth.Load(cfg.Policy)
			if err != nil {
				return err // keep the current policy, because nil would allow everything
			}
			for _, mistake := range p.Mistakes() {
				cfg.Logger.Warn("a policy entry probably matches no lock", zap.Error(mistake))
			}
			a.policy.Store(p)
			return nil
		}})
	}
	if cfg.Tokens != "" {
		list = append(list, &reloadable{name: "tokens", what: "tokens", files: []string{cfg.Tokens}, read: func() error {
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
			errs = append(errs, err)
		}
	}
	if err := auth.CheckAudit(cfg.AuditLog); err != nil {
		errs = append(errs, err)
	}
	return list, errs
}

func (a *access) recordReload(name string, err error) {
	e := auth.Event{Outcome: auth.Done, Note: "reload: " + name}
	if err != nil {
		e.Outcome, e.Reason = auth.Failed, err.Error()
	}
	a.audit.Record(e)
}
