package mcpserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/distlock/distlock/client"
)

// CheckEdit returns nil only if the server confirms that cfg.Owner holds the lock of every edited
// file, and that the session has reported the grants. If a lock is recalled, it writes a notice for
// the agent to output, because blocking the edit would keep the agent from finishing its work.
func CheckEdit(ctx context.Context, c *client.Client, cfg Config, edit Edit, output io.Writer) error {
	paths := cfg.Paths
	if edit.dir != "" {
		paths.dir = joinUncleaned(paths.dir, edit.dir)
	}
	var recalls []string
	var refusals []error
	for _, given := range edit.Files {
		file, err := paths.resolve(given)
		if err != nil {
			return err
		}
		name := paths.nameOf(file)
		k, err := c.Get(ctx, name)
		if err != nil {
			return fmt.Errorf("cannot check %s: %s", quote(name), explain(err))
		}
		hold, err := confirmedHold(k, cfg.Owner, file)
		refusals = append(refusals, err)
		if hold.Recall != nil {
			recalls = append(recalls, describeRecall(*hold.Recall, name))
		}
	}
	if err := errors.Join(refusals...); err != nil || len(recalls) == 0 {
		return err
	}
	return json.NewEncoder(output).Encode(map[string]any{"hookSpecificOutput": map[string]string{
		"hookEventName": edit.event, "additionalContext": strings.Join(recalls, "\n"),
	}})
}

// confirmedHold returns owner's reported hold of a file's lock, or an error with the next step.
func confirmedHold(k client.LockInfo, owner, file string) (client.Holder, error) {
	advice := fmt.Sprintf("call distlock's acquire tool with files [%q], then read the file again", file)
	isOwn := func(h client.Holder) bool { return h.Owner == owner }
	i := slices.IndexFunc(k.Holders, func(h client.Holder) bool { return isOwn(h) && !h.LeaseEnded })
	switch {
	case i < 0 && slices.ContainsFunc(k.Holders, isOwn):
		return client.Holder{}, fmt.Errorf("this session has lost the lock %s, because its lease has ended; %s", quoteNames(k.Name), advice)
	case i < 0:
		mismatch := "use different locks: ask the user to pass both the same --project and --endpoints"
		if len(k.Holders) > 0 {
			mismatch = "disagree about the session: ask the user to pass both the same --session"
		}
		return client.Holder{}, fmt.Errorf("this session (%s) does not hold the lock %s; %s. If acquire has already said HELD, the hook and 'distlock mcp' %s",
			owner, describeLock(k, ""), advice, mismatch)
	case k.Holders[i].Metadata[reportedKey] == "":
		return client.Holder{}, fmt.Errorf("the grant of %s is unconfirmed, and the file may have changed during the wait; %s", quoteNames(k.Name), advice)
	}
	return k.Holders[i], nil
}
