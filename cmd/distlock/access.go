package main

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/client"
)

// access are the flags that say by what right a command talks to a server.
type access struct {
	tls       bool
	files     client.TLSFiles
	tokenFile string
}

func (a *access) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&a.tls, "tls", false, "use TLS (also with --tls-ca or --tls-cert)")
	flags.StringVar(&a.files.CA, "tls-ca", "", "`FILE` of the servers' authority")
	flags.StringVar(&a.files.Cert, "tls-cert", "", "certificate `FILE` of this client")
	flags.StringVar(&a.files.Key, "tls-key", "", "its key `FILE`")
	flags.StringVar(&a.tokenFile, "token-file", "", "`FILE` with a token to show")
	hasVariable(flags, "tls", "tls-ca", "tls-cert", "tls-key", "token-file")
}

// secured reports whether the command uses TLS.
func (a *access) secured() bool { return a.tls || a.files != (client.TLSFiles{}) }

func (a *access) options() (list []client.Option) {
	if a.secured() {
		list = append(list, client.WithTLSFiles(a.files))
	}
	if a.tokenFile != "" {
		list = append(list, client.WithTokenFile(a.tokenFile))
	}
	return list
}

// client is client.New, with errors that speak of the flags.
func (a *access) client(endpoints []string, opts ...client.Option) (*client.Client, error) {
	if (a.files.Cert == "") != (a.files.Key == "") {
		return nil, usage("--tls-cert and --tls-key belong together")
	}
	c, err := client.New(endpoints, append(a.options(), opts...)...)
	if e, ok := errors.AsType[*client.Error](err); ok {
		switch e.Field {
		case "tls", "tls_cert":
			return nil, usage("--tls-ca, --tls-cert and --tls-key: %s", e.Message)
		case "token_file":
			return nil, usage("--token-file: %s", e.Message)
		}
	}
	return c, err
}
