package output

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/distlock/distlock/internal/escape"
)

// TestYAML checks that the YAML and JSON output decode to the same values. It avoids rapid, which
// would add a third to the startup time of every command in the scripts.
func TestYAML(t *testing.T) {
	special := []string{
		"", " ", "yes", "NULL", "~", "1", "0x1f", "1e3", ".inf", "2026-01-02", "1:30", "a: b", "a #b", "a:", "- a", "&a", "*a", "a\nb", "\x7f\x85\ufeff\u2028", "orders/42", "日本語", "=", "<<",
	}
	for seed := range uint64(1000) {
		r := rand.New(rand.NewPCG(seed, 0))
		text := func() string {
			if r.IntN(2) == 0 {
				return special[r.IntN(len(special))]
			}
			runes := make([]rune, r.IntN(8))
			for i := range runes {
				runes[i] = r.Int32N(0x110000) >> r.IntN(20)
			}
			return string(runes)
		}
		var value func(depth int) any
		value = func(depth int) any {
			switch r.IntN(4 + min(2*depth, 4)) {
			case 0:
				return text()
			case 1:
				return r.Uint32()
			case 2:
				return r.IntN(2) == 0
			case 3:
				return nil
			case 4, 5:
				list := make([]any, r.IntN(4))
				for i := range list {
					list[i] = value(depth - 1)
				}
				return list
			}
			object := make(map[string]any)
			for range r.IntN(4) {
				object[text()] = value(depth - 1)
			}
			return object
		}
		v := value(3)
		var out bytes.Buffer
		if err := WriteYAML(&out, v); err != nil {
			t.Fatal(err)
		}
		if strings.ContainsFunc(strings.ReplaceAll(out.String(), "\n", ""), escape.Hidden) {
			t.Fatalf("a hidden character is not escaped: %q", out.String())
		}
		var want, got any
		js, _ := json.Marshal(v)
		json.Unmarshal(js, &want)
		if err := yaml.Unmarshal(out.Bytes(), &got); err != nil {
			t.Fatalf("%v:\n%s", err, out.String())
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("%#v, want %#v:\n%s", got, want, out.String())
		}
	}
}
