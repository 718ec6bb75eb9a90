package client

import (
	"errors"
	"log"
	"strings"
	"testing"
)

func TestWarningLogsAnErrorOnlyIfItHasOne(t *testing.T) {
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged) // slog's default handler writes there
	logWarning(Warning{text: "late", Names: []string{"a"}})
	logWarning(Warning{text: "late", Names: []string{"b"}, Err: errors.New("refused")})
	for _, want := range []string{"WARN distlock: late locks=[a]\n", "WARN distlock: late locks=[b] error=refused\n"} {
		if !strings.Contains(logged.String(), want) {
			t.Errorf("the log lacks %q:\n%s", want, &logged)
		}
	}
}
