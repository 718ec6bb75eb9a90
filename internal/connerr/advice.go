package connerr

import "strings"

// advice says how to fix a failure, in a program and on the command line.
var advice = map[Kind]struct{ options, flags string }{
	ServerRequiresTLS:   {"specify its CA with WithTLSFiles or WithTLS", "specify its CA with --tls-ca"},
	ServerLacksTLS:      {"remove WithTLSFiles and WithTLS", "remove --tls, --tls-ca, --tls-cert and their environment variables"},
	UnknownAuthority:    {"specify the server's CA with WithTLSFiles or WithTLS", "specify the server's CA with --tls-ca"},
	CertificateRequired: {"pass one to WithTLSFiles or WithTLS", "set --tls-cert and --tls-key"},
}

// Advised returns the message, followed by any advice in terms of the Go client's options.
func (f Failure) Advised() string {
	if a, ok := advice[f.Kind]; ok {
		return f.Message + "; " + a.options
	}
	return f.Message
}

// NameFlags rewrites the advice in a text for a user of the command line.
func NameFlags(text string) string {
	for _, a := range advice {
		text = strings.ReplaceAll(text, a.options, a.flags)
	}
	return text
}
