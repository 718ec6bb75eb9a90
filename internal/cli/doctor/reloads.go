package doctor

import "github.com/distlock/distlock/client"

const (
	reloadCheck  = "reload"
	reloadAdvice = "correct the file; the server reloads it within 10 seconds"
)

// checkReloads reports the files that a member has rejected.
func (r *Report) checkReloads(node string, h *client.Health) {
	for _, f := range h.FailedReloads {
		restart := "a restart would work, but leaves no expectations in force"
		if f.PreventsStart {
			restart = "a restart would fail"
		}
		r.add(Wrong, node, reloadCheck, reloadAdvice, "failed to load its %s (%s); %s", f.What, f.Error, restart)
	}
}
