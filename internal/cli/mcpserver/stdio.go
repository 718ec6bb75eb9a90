package mcpserver

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"sync"

	"github.com/modelcontextprotocol/go-sdk/jsonrpc"
	"github.com/modelcontextprotocol/go-sdk/mcp"
)

const byteOrderMark = "\ufeff" // PowerShell writes one

// stdio passes only valid messages to the SDK, which would end the session at any other input.
type stdio struct {
	in      *bufio.Reader
	pending []byte // the unread part of a valid line
	started bool   // the host has sent initialize
	batches bool   // the host chose a protocol version that has batches
	atEOF   func() // ends the session at once; the SDK would first wait for pending responses

	mu  sync.Mutex // guards out
	out io.Writer
}

func (s *stdio) Close() error { return nil }

func (s *stdio) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.Write(p)
}

func (s *stdio) Read(p []byte) (int, error) {
	for len(s.pending) == 0 {
		line, err := s.readLine()
		if err == io.EOF {
			s.atEOF()
		}
		if err != nil {
			return 0, err
		}
		s.noteVersion(line)
		if isMessage(line) || (s.batches && isBatch(line)) {
			s.pending = append(line, '\n')
		} else if err := s.reject(line); err != nil {
			return 0, err
		}
	}
	n := copy(p, s.pending)
	s.pending = s.pending[n:]
	return n, nil
}

// readLine returns the next line without surrounding space. It cuts off a line that is too long
// for the SDK.
func (s *stdio) readLine() (line []byte, err error) {
	for more := true; more && err == nil; {
		var part []byte
		part, more, err = s.in.ReadLine()
		if len(line) < mcp.DefaultMaxLineLength/2 {
			line = append(line, part...)
		}
	}
	return bytes.Trim(line, " \t\r"+byteOrderMark), err
}

func isMessage(line []byte) bool {
	_, err := jsonrpc.DecodeMessage(line)
	return err == nil && json.Valid(line)
}

// noteVersion records whether an initialize request asks for a version with batches.
func (s *stdio) noteVersion(line []byte) {
	var request struct {
		Method string
		Params struct{ ProtocolVersion string }
	}
	if s.started || json.Unmarshal(line, &request) != nil || request.Method != "initialize" {
		return
	}
	version := request.Params.ProtocolVersion
	s.started, s.batches = true, version == "2024-11-05" || version == "2025-03-26"
}

// isBatch reports whether line is a list of messages with distinct IDs.
func isBatch(line []byte) bool {
	var items []json.RawMessage
	if json.Unmarshal(line, &items) != nil {
		return false
	}
	seen := map[jsonrpc.ID]bool{}
	for _, item := range items {
		message, err := jsonrpc.DecodeMessage(item)
		if err != nil {
			return false
		}
		if request, ok := message.(*jsonrpc.Request); ok && request.IsCall() {
			if seen[request.ID] {
				return false
			}
			seen[request.ID] = true
		}
	}
	return len(items) > 0
}

// reject answers an invalid line. It ignores an invalid response, so that two peers cannot
// exchange errors forever.
func (s *stdio) reject(line []byte) error {
	var fields struct{ ID, Method, Result, Error json.RawMessage }
	failure := jsonrpc.Error{Code: jsonrpc.CodeParseError, Message: "invalid JSON; send one message per line"}
	if json.Valid(line) {
		failure = jsonrpc.Error{Code: jsonrpc.CodeInvalidRequest, Message: "invalid request; send one JSON-RPC 2.0 object per line"}
		_ = json.Unmarshal(line, &fields) // other values than objects have no fields
	}
	isResponse := fields.Method == nil && (fields.Result != nil || fields.Error != nil)
	if len(line) == 0 || isResponse {
		return nil
	}
	if bytes.IndexAny(fields.ID, `"-0123456789`) != 0 { // an ID is a string or a number
		fields.ID = nil
	}
	return json.NewEncoder(s).Encode(map[string]any{"jsonrpc": "2.0", "id": fields.ID, "error": &failure})
}
