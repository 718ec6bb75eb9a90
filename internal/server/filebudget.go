package server

// fileBudget divides the open file limit among the kinds of connections. It reserves enough
// descriptors for the log, snapshots and peers, which must keep working under a connection flood.
type fileBudget struct {
	connections int // gRPC client connections
	handshakes  int // peer port connections that have not completed the handshake
	metrics     int // connections to the metrics port
	http        int // HTTP client connections
}

// newFileBudget divides the process's open file limit, which Go raises to the hard limit at
// startup. If http is set, HTTP gets a fraction of the client connections, but no more than the
// same fraction of maxConnections, unless that is 0.
func newFileBudget(http bool, maxConnections int) fileBudget {
	f := splitFileLimit(openFileLimit())
	if http {
		f.http = min(max(f.connections/8, 4), (f.connections+1)/2)
		f.connections = max(f.connections-f.http, 1)
		if maxConnections > 0 {
			f.http = min(f.http, max(maxConnections/8, 4))
		}
	}
	return f
}

func splitFileLimit(limit int) fileBudget {
	reserved := min(max(limit/3, 56), 1024)
	return fileBudget{
		connections: max(limit-reserved, 1),
		handshakes:  min(max(limit/10, 8), 256),
		metrics:     min(max(limit/32, 4), 64),
	}
}
