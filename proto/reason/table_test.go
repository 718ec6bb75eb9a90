package reason

import (
	"encoding/json"
	"flag"
	"os"
	"slices"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "regenerate "+tableFile)

// tableFile is the table that the tests of every client read.
const tableFile = "reasons.json"

type row struct {
	Reason  string `json:"reason"`
	Code    uint32 `json:"code"`
	Outcome string `json:"outcome"`
	// Reconnect marks a rejection that is final only for its connection or cluster. A client may
	// retry with a renewed certificate, or at the new cluster.
	Reconnect bool `json:"reconnect"`
}

func TestTableFileIsUpToDate(t *testing.T) {
	var lines []string
	for _, name := range slices.Sorted(All()) {
		line, err := json.Marshal(row{name, uint32(Code(name)), OutcomeOf(name).String(), name == CertificateExpired || name == OtherCluster})
		if err != nil {
			t.Fatal(err)
		}
		lines = append(lines, "  "+string(line))
	}
	want := "{\"reasons\": [\n" + strings.Join(lines, ",\n") + "\n]}\n"
	if *rewrite {
		if err := os.WriteFile(tableFile, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(tableFile); string(got) != want {
		t.Errorf("%s is stale (%v): run go test ./proto/reason -args -rewrite", tableFile, err)
	}
}
