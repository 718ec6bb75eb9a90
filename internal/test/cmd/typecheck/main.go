// Command typecheck type-checks this module's packages and tests for other operating systems.
// It works from source, which is faster than `go vet` with GOOS: that would first compile the
// standard library and all dependencies for each system.
package main

import (
	"fmt"
	"os"

	"golang.org/x/tools/go/packages"
)

func main() {
	for _, system := range os.Args[1:] {
		list, err := packages.Load(&packages.Config{
			Mode:  packages.LoadAllSyntax,
			Env:   append(os.Environ(), "GOOS="+system, "CGO_ENABLED=0"),
			Tests: true,
		}, "./...")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		if packages.PrintErrors(list) > 0 {
			fmt.Fprintf(os.Stderr, "the errors above are for GOOS=%s\n", system)
			os.Exit(1)
		}
	}
}
