package client

import (
	"encoding/json"
	"os"
	"testing"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestOutcomesMatchTable checks the client against the table that all clients share.
func TestOutcomesMatchTable(t *testing.T) {
	text, err := os.ReadFile("../proto/reason/reasons.json")
	if err != nil {
		t.Fatal(err)
	}
	var table struct {
		Reasons []struct {
			Reason, Outcome string
			Code            int32
		}
	}
	if err := json.Unmarshal(text, &table); err != nil || len(table.Reasons) == 0 {
		t.Fatalf("read %d reasons: %v", len(table.Reasons), err)
	}
	for _, row := range table.Reasons {
		err := failureError(&pb.Failure{Code: row.Code, Reason: row.Reason})
		if got, want := isFinal(err), row.Outcome == "final"; got != want {
			t.Errorf("isFinal(%s) = %t, want %t", row.Reason, got, want)
		}
		if got, want := mayHaveRun(err), row.Outcome == "unknown"; got != want {
			t.Errorf("mayHaveRun(%s) = %t, want %t", row.Reason, got, want)
		}
		if mayRetry(classify(err).err) && row.Outcome == "final" && !isClusterChange(toError(err)) {
			t.Errorf("the client retries after %s, which is final", row.Reason)
		}
	}
}
