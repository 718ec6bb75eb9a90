package main

import (
	"flag"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
)

func TestMain(m *testing.M) {
	flag.Set("test.parallel", "8") // scripts mostly wait, but too many at once delay their renewals; -parallel overrides it
	testscript.Main(m, map[string]func(){"distlock": main})
}
