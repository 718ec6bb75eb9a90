package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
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

func TestErrorTypeHasNoMessage(t *testing.T) {
	pathError := &fs.PathError{Path: "secret", Err: fs.ErrNotExist}
	for err, want := range map[error]string{
		errors.New("secret"):                               "error",
		fmt.Errorf("secret: %w", error(nil)):               "error",
		fmt.Errorf("secret: %w", pathError):                "fs.PathError",
		errors.Join(pathError, errors.New("secret")):       "fs.PathError",
		fmt.Errorf("secret: %w", context.DeadlineExceeded): "context deadline exceeded",
		fmt.Errorf("%w: secret", errPanic):                 "panic",
	} {
		if got := errorType(err); got != want {
			t.Errorf("errorType(%v) = %q, want %q", err, got, want)
		}
	}
}
