package escape

import (
	"encoding/json"
	"testing"
	"unicode"
)

func TestValue(t *testing.T) {
	for value, want := range map[string]string{
		"orders/42": "orders/42", "été Straße": "été Straße", "日本語": "日本語", "नमस्ते": "नमस्ते", "שלום": "שלום", "مرحبا": "مرحبا", "🔒👍🏽": "🔒👍🏽", "�": "�",
		"a\x00\n\r\x1b[2J\x7f\u0085\u009b": `a\x00\n\r\x1b[2J\x7f\u0085\u009b`, "\xff\xc3": `\xff\xc3`,
		"orders/\u200b1": `orders/\u200b1`, `orders/\u200b1`: `orders/\\u200b1`, "\u2060\ufeff\u00ad\u034f\u200d": `\u2060\ufeff\u00ad\u034f\u200d`,
		"txt\u202egpj": `txt\u202egpj`, "\u2066\u2069\u200f\u061c": `\u2066\u2069\u200f\u061c`, "\u2028\u2029": `\u2028\u2029`,
		"❤\ufe0f\U000e0100": `❤\ufe0f\U000e0100`, "\U000e0041": `\U000e0041`, "\u3164\u115f\uffa0\u2800\u17b4\u180b": `\u3164\u115f\uffa0\u2800\u17b4\u180b`,
		"a b": "a b", " a  b ": `\x20a \x20b\x20`, " ": `\x20`, "a\u00a0b\u2003\u3000": `a\u00a0b\u2003\u3000`, "\U0010ffff\ue000": `\U0010ffff\ue000`, "": "",
	} {
		if got := Value(value); got != want {
			t.Errorf("%+q is %s, want %s", value, got, want)
		}
	}
}

// TestText checks that Text preserves the spaces and backslashes in a message.
func TestText(t *testing.T) {
	if got := Text(`  lock "a\\b":  x` + "\u202e\x1b"); got != `  lock "a\\b":  x\u202e\x1b` {
		t.Error(got)
	}
}

func TestHasHidden(t *testing.T) {
	for text, want := range map[string]bool{
		"": false, " a~\n": false, "été\n🔒": false, "a\tb": true, "a\x1f": true, "a\x7f": true, "\u200b": true, "é\nb\u202e": true,
	} {
		if got := HasHidden([]byte(text)); got != want {
			t.Errorf("HasHidden(%+q) = %v, want %v", text, got, want)
		}
	}
}

// TestJSON checks that the output has no hidden characters and decodes to the same value.
func TestJSON(t *testing.T) {
	var all []rune
	for r := range unicode.MaxRune {
		if r < 0xd800 || r > 0xdfff {
			all = append(all, r)
		}
	}
	text, err := json.Marshal(string(all))
	if err != nil {
		t.Fatal(err)
	}
	text = JSON(append(text, '\n'))
	for _, r := range string(text[:len(text)-1]) {
		if Hidden(r) {
			t.Fatalf("output contains %U", r)
		}
	}
	var value string
	if err := json.Unmarshal(text, &value); err != nil || value != string(all) {
		t.Errorf("output decodes to a different value (%v)", err)
	}
}
