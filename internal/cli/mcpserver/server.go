// Package mcpserver serves locks to AI agents over the Model Context Protocol (MCP).
//
//	host -> stdio -> SDK -> middleware -> tool -> session -> client.Client -> lock server
//	                            |                    |
//	                            +----- notices ------+
//
// The session owns every wait and hold, so they outlive the tool call that started them. The
// middleware starts each response with the notices that the agent has not seen. CheckEdit is the
// pre-edit hook. It runs in another process, and shares only Config with the session.
//
// Locks are advisory. The package does not stop an agent that skips the tools, or that forges
// another session's owner or another agent's handle. It quotes other clients' text, but cannot stop
// a model from obeying it.
package mcpserver

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/distlock/distlock/client"
)

// Config describes a session.
type Config struct {
	Owner   string // shown with the session's locks; the hook recognizes them by it
	Paths   Paths
	TTL     time.Duration
	Version string
}

// Serve runs a session until in ends, a write to out fails, or ctx is canceled. The caller must
// then close c, which releases the session's locks. Serve does not wait for a blocked read or
// write; its goroutine ends when the caller closes the stream or exits.
func Serve(ctx context.Context, c *client.Client, cfg Config, in io.Reader, out io.Writer) error {
	s := newSession(ctx, c, cfg)
	defer s.close()
	server := mcp.NewServer(&mcp.Implementation{Name: "distlock", Version: cfg.Version}, &mcp.ServerOptions{
		Instructions: instructions,
		Capabilities: &mcp.ServerCapabilities{Tools: &mcp.ToolCapabilities{}},
	})
	s.addTools(server)
	server.AddReceivingMiddleware(s.middleware)
	ended := make(chan error, 1)
	stream := &stdio{in: bufio.NewReader(in), out: out, atEOF: s.cancel}
	go func() { ended <- server.Run(s.ctx, &mcp.IOTransport{Reader: stream, Writer: stream}) }()
	select {
	case err := <-ended:
		if err != nil && s.ctx.Err() == nil {
			return fmt.Errorf("the MCP connection failed: %w", err)
		}
	case <-s.ctx.Done():
	}
	return ctx.Err()
}

// middleware normalizes a tool's arguments, and puts the notices at the start of its result,
// including the SDK's own results for invalid arguments.
func (s *session) middleware(next mcp.MethodHandler) mcp.MethodHandler {
	return func(ctx context.Context, method string, req mcp.Request) (mcp.Result, error) {
		if method == "notifications/cancelled" {
			s.repeatRecentNotices()
		}
		call, ok := req.(*mcp.CallToolRequest)
		if !ok || call.Params == nil {
			return next(ctx, method, req)
		}
		var handle string
		call.Params.Arguments, handle = normalizeArguments(call.Params.Arguments)
		if handle != "" {
			s.usesHandles.Store(true)
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(s.ctx, cancel)()
		began := time.Now()
		result, err := next(ctx, method, req)
		if r, ok := result.(*mcp.CallToolResult); ok && err == nil && ctx.Err() == nil && len(r.Content) > 0 {
			text := r.Content[0].(*mcp.TextContent) // some hosts show only the first block
			if r.GetError() != nil {                // the SDK echoes invalid arguments in full
				text.Text = truncateMiddle(text.Text, maxError)
			}
			text.Text = strings.Join(s.addNotices(began, handle, text.Text), "\n")
			s.markReported(ctx)
		}
		return result, err
	}
}
