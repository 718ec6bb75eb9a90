package contexts

import (
	"fmt"
	"strings"
	"testing"
)

func TestParseAcceptsHandWrittenFiles(t *testing.T) {
	const plain = "endpoints: [a:1, b:2]\ntls: true\n"
	utf16 := "\xff\xfe" + strings.Join(strings.Split(plain, ""), "\x00") + "\x00"
	for name, text := range map[string]string{
		"plain":           plain,
		"BOM and CRLF":    "\ufeff" + strings.ReplaceAll(plain, "\n", "\r\n"),
		"UTF-16":          utf16,
		"block list":      "---\n# production\nendpoints:\n- a:1\n- b:2\ntls: True",
		"comma-separated": "endpoints: a:1, b:2\ntls: \"true\"\n",
		"JSON":            `{"endpoints": ["a:1", "b:2"], "tls": true}`,
		"yes":             "endpoints: [a:1, b:2]\ntls: yes\n",
		"merge":           "<<: {endpoints: [c:3], tls: true}\nendpoints: [a:1, b:2]\n",
		"alias":           plain + "tls-cert: &both both.pem\ntls-key: *both\n",
	} {
		var c Context
		err := c.parse([]byte(text))
		if err != nil || c.warnings != nil || c.Values()["endpoints"] != "a:1,b:2" || !c.TLS || c.Cert != c.Key {
			t.Errorf("%s: context = %+v, %v, want a:1 and b:2 with TLS", name, c, err)
		}
	}
}

func TestParseWarns(t *testing.T) {
	for rest, want := range map[string]string{
		"tls:\n":            "c.yaml:3: tls is empty",
		"tls-ca: ''\n":      "c.yaml:3: tls-ca is empty",
		"token-file:\n":     "c.yaml:3: token-file is empty",
		"-\n":               "c.yaml:3: an element of endpoints is empty",
		"token-file: ~/x\n": "c.yaml:3: token-file: ~ and variables are not expanded",
		"---\ntls: true\n":  "c.yaml:3: a context must be a single document",
		"---\ntls: [true\n": "invalid YAML",
	} {
		c := Context{file: "c.yaml"}
		err := c.parse([]byte("endpoints:\n- a:1\n" + rest))
		if err != nil || c.TLS || len(c.Endpoints) != 1 || !strings.Contains(fmt.Sprint(c.warnings), want) {
			t.Errorf("%q: context = %+v, %v, want one endpoint, no TLS and the warning %q", rest, c, err, want)
		}
	}
}

func TestParseRejects(t *testing.T) {
	for text, want := range map[string]string{
		"# nothing\n":                        "c.yaml: the context has no endpoints",
		"tls: true\nendpoints:\n":            "c.yaml:2: the context has no endpoints",
		"DISTLOCK_ENDPOINTS: a:1\n":          "did you mean endpoints?",
		"tokenFile: t\n":                     "c.yaml:1: unknown key tokenFile: did you mean token-file?",
		"<<: {tsl: true}\n":                  "c.yaml:1: unknown key",
		"endpoints=a:1\n":                    "must be a mapping",
		"endpoints: 50051\n":                 "c.yaml:1: endpoints must be a list of HOST:PORT",
		"endpoints:\n- a: 1\n":               "c.yaml:2: each endpoint must be HOST:PORT",
		"endpoints:\n\t- a:1\n":              "c.yaml:2: invalid YAML",
		"tls: true\ntls: false\n":            `c.yaml:2: duplicate key "tls"`,
		"tls: ''\n":                          "c.yaml:1: tls must be true or false",
		"tls:\n  ca: ca.crt\n":               "tls must be true or false, got a mapping",
		"tls-ca: [a, b]\n":                   "tls-ca must be a path, got a list",
		"endpoints: a:1\ntls: \u00a0true\n":  "line 2 contains a no-break space",
		"dlk_0123456789abcdefghij: secret\n": `unknown key "(a token)"`,
	} {
		c := Context{file: "c.yaml"}
		if err := c.parse([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: error = %v, want %q", text, err, want)
		}
	}
}
