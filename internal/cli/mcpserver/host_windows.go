package mcpserver

import (
	"context"
	"os"
)

// AwaitHostExit returns when the parent process has exited or ctx is canceled. Windows can wait for
// any process. If the parent cannot be opened, only the end of input reveals its exit.
func AwaitHostExit(ctx context.Context, parent int) {
	ctx, exited := context.WithCancel(ctx)
	defer exited()
	go func() {
		p, err := os.FindProcess(parent)
		if err == nil {
			_, err = p.Wait()
		}
		if err == nil {
			exited()
		}
	}()
	<-ctx.Done()
}
