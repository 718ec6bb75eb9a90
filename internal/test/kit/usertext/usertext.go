// Package usertext provides awkward strings that users may supply as names, owners, metadata
// and reasons. Tests send them through every output format.
package usertext

// Samples are strings that an output format might interpret, hide or alter.
var Samples = []string{
	"erase\x1b[2J\x07\u009b2J\x7f",
	"two\r\nlines\tand\u2028more",
	"hidden\u200b\u2060\ufeff\u00ad\ufe0f\u3164\U000e0041",
	"txt\u202egpj\u2066",
	`it's "C:\new" \u200b`,
	"<script>alert(1)</script>&amp;<b title='",
	"=1+1",
	"$(touch x) `touch x`; touch x | %s !!",
	"--force",
	" ends  with ",
	"日本語 שלום می\u200cخواهم 🔒",
}
