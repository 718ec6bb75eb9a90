package mcpserver

import (
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
)

func TestLockDescriptionNamesRecall(t *testing.T) {
	holder := client.Holder{Recall: &client.Recall{By: "ops", Remaining: 9 * time.Second}}
	got := describeLock(client.LockInfo{Holders: []client.Holder{holder}, HolderCount: 1}, "")
	if want := `, recalled by "ops" with 9s left`; !strings.HasSuffix(got, want) {
		t.Errorf("description = %q, want it to end with %q", got, want)
	}
}
