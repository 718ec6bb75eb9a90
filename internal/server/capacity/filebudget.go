package capacity

// FileBudget divides the open file limit among the kinds of connections. It reserves enough
// descriptors for the log, snapshots and peers, which must keep working under a connection flood.
type FileBudget struct {
	Connections int // gRPC client connections, and WebSockets while gRPC does not need them
	Handshakes  int // peer port connections that have not completed the handshake
	Metrics     int // connections to the metrics port
	HTTP        int // HTTP client connections without WebSockets; also the most WebSockets
}

// NewFileBudget divides an open file limit, which Go raises to the hard limit at
// startup. If http is set, HTTP gets an eighth of the client connections. With maxConnections, it
// also gets those that gRPC does not need, but no more than gRPC.
func NewFileBudget(limit int, http bool, maxConnections int) FileBudget {
	f := splitFileLimit(limit)
	if !http {
		return f
	}
	all := f.Connections
	f.HTTP = min(max(all/8, 4), (all+1)/2)
	if maxConnections > 0 {
		f.HTTP = min(max(f.HTTP, all-maxConnections), max(maxConnections, 4))
	}
	f.Connections = max(all-f.HTTP, 1)
	return f
}

func splitFileLimit(limit int) FileBudget {
	reserved := min(max(limit/3, 56), 1024)
	return FileBudget{
		Connections: max(limit-reserved, 1),
		Handshakes:  min(max(limit/10, 8), 256),
		Metrics:     min(max(limit/32, 4), 64),
	}
}
