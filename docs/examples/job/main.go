// Command job is a long job that saves a checkpoint after every batch. Start it twice: one instance
// works and the other waits. If the first dies or loses its lock, the second resumes from the
// checkpoint. A guard keeps the first from overwriting the second's progress.
//
// Every write goes through the guard, so with -max-doubt the job keeps working while distlock is down.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence/filefence"
)

// name names both the lock and the guarded checkpoint file.
const name = "sum"

// checkpoint holds the position and the result in one file, so that every batch counts exactly once.
type checkpoint struct {
	Batch int `json:"batch"` // the last finished batch
	Sum   int `json:"sum"`
}

func main() {
	dir := flag.String("dir", "checkpoints", "the checkpoint directory; delete it to start over")
	batches := flag.Int("batches", 100, "the number of batches")
	ttl := flag.Duration("ttl", 30*time.Second, "the lock's TTL")
	maxDoubt := flag.Duration("max-doubt", 0, "how long to keep working if the lock cannot be renewed")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *dir, *batches, client.TTL(*ttl), client.MaxDoubt(*maxDoubt)); err != nil {
		log.Fatal("stopped: ", err)
	}
}

func run(ctx context.Context, dir string, batches int, opts ...client.AcquireOption) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	guard, err := filefence.New(dir)
	if err != nil {
		return err
	}
	if err := guard.Check(ctx); err != nil {
		return err
	}

	locks, err := client.NewFromEnv(client.WithNoServerTimeout(5 * time.Second))
	if err != nil {
		return err
	}
	defer locks.Close() // also releases the lock, and waits at most two seconds if distlock is down

	log.Print("waiting for the lock")
	lock, err := locks.Acquire(ctx, name, opts...)
	if err != nil {
		return err
	}

	// Stop working on Ctrl-C, or as soon as the lock is lost. A lock in doubt is not lost yet.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	context.AfterFunc(lock.Context(), func() { cancel(lock.Err()) })

	// Raise before reading: from here on, the previous holder cannot change the checkpoint.
	if err := guard.Raise(ctx, name, lock.Pass()); err != nil {
		return err
	}
	progress, err := load(guard.Path(name))
	if err != nil {
		return err
	}
	log.Printf("starting after batch %d with token %d", progress.Batch, lock.Token())

	for progress.Batch < batches {
		result, err := process(ctx, progress.Batch+1)
		if err != nil {
			return err
		}
		progress = checkpoint{Batch: progress.Batch + 1, Sum: progress.Sum + result}
		data, err := json.Marshal(progress)
		if err != nil {
			return err
		}
		// The guard also rejects an instance that has not noticed its loss yet, for example after a pause
		// or while its lock is in doubt.
		if err := guard.Write(ctx, name, lock.Pass(), filefence.Bytes(data, 0o644)); err != nil {
			return err
		}
		lock.SetProgress(fmt.Sprintf("batch %d of %d", progress.Batch, batches)) // lets an operator see a job that hangs
		if errors.Is(lock.Err(), client.ErrInDoubt) {
			log.Printf("saved batch %d with token %d (lock in doubt)", progress.Batch, lock.Token())
		} else {
			log.Printf("saved batch %d with token %d", progress.Batch, lock.Token())
		}
	}
	log.Printf("done: the sum is %d", progress.Sum)
	return nil
}

// load reads the checkpoint, or returns an empty one on the first run.
func load(path string) (checkpoint, error) {
	var saved checkpoint
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return saved, nil
	}
	if err != nil {
		return saved, err
	}
	err = json.Unmarshal(data, &saved)
	return saved, err
}

// process stands in for real work. A batch that was interrupted runs again in the next instance.
func process(ctx context.Context, batch int) (int, error) {
	select {
	case <-time.After(300 * time.Millisecond):
		return batch, nil
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}
