package doctor

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/cmdline"
	"github.com/distlock/distlock/internal/cli/output"
)

// stateLimit is the name of the memory limit in a health report. Its consumers are measured in bytes.
const stateLimit = "MiB of state"

func percentUsed(u client.Usage) int { return int(float64(u.Used) * 100 / float64(max(u.Most, 1))) }

// checkLimits reports the limits that are nearly used up, and who uses them.
func (r *Report) checkLimits(node string, h *client.Health) {
	var low, named []string
	for _, u := range h.Usage {
		percent := percentUsed(u)
		if percent < usageHint {
			low = append(low, fmt.Sprintf("%s %d %%", u.Of, percent))
			continue
		}
		result := Hint
		if percent >= usageCritical {
			result = Wrong
		}
		says := fmt.Sprintf("%d of at most %d %s (%d %%)", u.Used, u.Most, u.Of, percent)
		stop, command, raise := "", "", raiseAdvice(u.Of)
		if u.Of == stateLimit {
			u = client.Usage{Of: "memory", Used: u.Used << 20}
		}
		if largest := consumersOf(h, u.Of); len(largest) > 0 {
			says += ": " + describeConsumers(largest)
			stop, command = stopAdvice(h, largest[0], u)
		}
		named = append(named, u.Of)
		r.add(result, node, "limits", stop+raise, "%s", says)
		r.Findings[len(r.Findings)-1].Run = command
	}
	if len(low) > 0 {
		r.add(Fine, node, "limits", "", "%s", strings.Join(low, ", "))
	}
	var others []string
	for _, of := range []string{"leases", "locks", "waiters", "connections", "watches"} {
		if largest := consumersOf(h, of); len(largest) > 0 && !slices.Contains(named, of) {
			others = append(others, "by "+of+", "+describeConsumers(largest[:1]))
		}
	}
	if len(others) > 0 {
		r.add(Hint, node, "largest", "", "%s", strings.Join(others, "; "))
	}
}

func consumersOf(h *client.Health, of string) []client.Consumer {
	return slices.DeleteFunc(slices.Clone(h.Consumers), func(c client.Consumer) bool { return c.Of != of })
}

func describeConsumers(list []client.Consumer) string {
	var parts []string
	for _, c := range list {
		who := c.Principal + c.Address + " has"
		switch {
		case c.OwnerIsPrefix:
			who = fmt.Sprintf("owners that begin with %q have", c.Owner)
		case c.Owner != "":
			who = fmt.Sprintf("owner %q has", c.Owner)
		case c.Principal == "" && c.Address == "":
			who = "clients without an owner have"
		}
		amount := fmt.Sprint(c.Used)
		if c.Of == "memory" {
			amount = output.Size(c.Used)
		}
		parts = append(parts, who+" "+amount)
	}
	return strings.Join(parts, ", ")
}

func raiseAdvice(of string) string {
	switch of {
	case "files":
		return "raise the open file limit (ulimit -n)"
	case "HTTP connections":
		return "if the load is legitimate, raise --max-connections and the open file limit"
	case "commands": // commands waiting for the log
		return "give the server a faster disk or CPU, or reduce the load"
	case stateLimit:
		return "if the load is legitimate, give every member more memory; see --max-state-mib"
	}
	return "if the load is legitimate, raise --max-" + of
}

// minorShare means that a consumer with less than a tenth of a resource is not suspected. The rest
// may belong to many clients, or to none, as declared locks do.
const minorShare = 10

// stopAdvice says how to free what the largest consumer of a limit uses. The advice ends in a separator.
func stopAdvice(h *client.Health, c client.Consumer, u client.Usage) (do, command string) {
	filter := leaseFilter(c)
	switch {
	case c.Used < u.Used/minorShare:
		return "no single client uses much of it; ", ""
	case !slices.Contains([]string{"leases", "locks", "waiters", "memory"}, c.Of):
		return "if the first of these leaks them, restart its program; ", ""
	case filter == "":
		return "find the leases of the first of these with distlock lease ls; ", ""
	}
	do = "if the first of these leaks, stop its program and run the command below; "
	for _, closed := range consumersOf(h, "closed locks") {
		if leaseFilter(closed) == filter && (c.Of == "locks" || c.Of == "memory") {
			do += fmt.Sprintf("minimum hold times or closures keep %d of its locks closed even then; distlock lock why NAME says how to open each; ", closed.Used)
		}
	}
	return do, "distlock lease revoke " + filter
}

// leaseFilter returns the flag that selects a consumer's leases, or "" if there is none. An empty
// owner would select all leases, and one with control characters is not printed as it is.
func leaseFilter(c client.Consumer) string {
	flag, value := "--owner ", c.Owner
	if c.Principal != "" {
		flag, value = "--principal ", c.Principal
	} else if c.OwnerIsPrefix {
		flag = "--owner-prefix "
	}
	if value == "" || strings.ContainsFunc(value, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return ""
	}
	return flag + cmdline.ShellQuote(value)
}
