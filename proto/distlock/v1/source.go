package distlockv1

import _ "embed"

// Source is the text of distlock.proto. It is embedded because descriptors lack comments.
//
//go:embed distlock.proto
var Source string
