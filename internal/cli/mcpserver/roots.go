//lint:file-ignore SA1019 Roots are deprecated, but hosts have no other way to name the project.

package mcpserver

import (
	"context"
	"encoding/json"
	"net/url"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/modelcontextprotocol/go-sdk/mcp"
)

// statelessVersion is the first protocol version in which a server cannot send requests.
const statelessVersion = "2026-07-28"

// pathsFor returns the paths of a call, with the host's current roots if the call needs them. If
// ask is not nil, it is the call's result, and the host repeats the call with its roots.
func (s *session) pathsFor(ctx context.Context, req *mcp.CallToolRequest) (paths Paths, ask *mcp.CallToolResult) {
	const key = "roots"
	paths = s.Paths
	if can := req.ClientCapabilities(); can == nil || can.RootsV2 == nil || !hasRelativePath(req.Params.Arguments) {
		return paths, nil
	}
	list, _ := req.Params.InputResponses[key].(*mcp.ListRootsResult)
	switch {
	case req.ProtocolVersion() < statelessVersion:
		ctx, cancel := context.WithTimeout(ctx, deliveryWindow/2)
		defer cancel()
		list, _ = req.Session.ListRoots(ctx, nil) // without an answer, the working directory applies
	case list == nil && req.Params.RequestState == "":
		return paths, &mcp.CallToolResult{InputRequests: mcp.InputRequestMap{key: &mcp.ListRootsParams{}}, RequestState: key}
	}
	if list == nil {
		return paths, nil
	}
	for _, root := range list.Roots {
		if root == nil {
			continue
		}
		if dir := rootDirectory(root.URI, runtime.GOOS); filepath.IsAbs(dir) {
			paths.roots = append(paths.roots, resolveLinks(filepath.Clean(dir)))
		}
	}
	return paths, nil
}

func hasRelativePath(arguments json.RawMessage) bool {
	var args struct {
		Files []string
		Path  string
	}
	_ = json.Unmarshal(arguments, &args) // the SDK has validated them
	return slices.ContainsFunc(append(args.Files, args.Path), func(file string) bool { return file != "" && !filepath.IsAbs(file) })
}

// rootDirectory returns the path of a file URI, or "".
func rootDirectory(uri, goos string) string {
	u, err := url.Parse(uri)
	if err != nil || u.Scheme != "file" {
		return ""
	}
	local := u.Host == "" || u.Host == "localhost"
	switch {
	case local && goos == "windows":
		return strings.TrimPrefix(u.Path, "/")
	case local:
		return u.Path
	case goos == "windows":
		return "//" + u.Host + u.Path
	}
	return ""
}
