package stores

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/fencetest"
)

// TestStoreCrashes crashes the store during concurrent writes. Afterwards, each resource must have the
// data and the floor of the same write: the last acknowledged one or a later one.
func TestStoreCrashes(t *testing.T) {
	sqlSubject := func(on *database, way func(*texts) fencetest.Subject) func(*testing.T, string) fencetest.Subject {
		return func(t *testing.T, dsn string) fencetest.Subject {
			return way(newTexts(t, on, openDSN(t, on.driver, dsn)))
		}
	}
	row := func(x *texts) fencetest.Subject { return rows{x} }
	column := func(x *texts) fencetest.Subject { return columns{x} }
	for _, c := range []struct {
		name   string
		server *lazy
		open   func(t *testing.T, dsn string) fencetest.Subject
	}{
		{"PostgreSQL row", durablePostgres, sqlSubject(databases[0], row)},
		{"PostgreSQL column", durablePostgres, sqlSubject(databases[0], column)},
		{databases[1].name + " row", durableMySQL, sqlSubject(databases[1], row)},
		{databases[1].name + " column", durableMySQL, sqlSubject(databases[1], column)},
		{"Redis", durableRedis, func(t *testing.T, dsn string) fencetest.Subject {
			r := redis.NewClient(&redis.Options{Addr: dsn, MaxRetries: -1})
			t.Cleanup(func() { r.Close() })
			return newValues(r)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			srv := c.server.get(t)
			s := c.open(t, srv.DSN)
			const writers, enough = 8, 400 // writes acknowledged before the crash
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var (
				acked [writers]fence.Token
				ended [writers]error
				wg    sync.WaitGroup
				begun = make(chan struct{}, enough)
				first = make(chan struct{}, writers) // signals each writer's first write, which has to connect
			)
			run := tables.Add(1)
			resource := func(i int) string { return fmt.Sprintf("crash-%d/%d", run, i) }
			for i := range writers {
				wg.Go(func() {
					for token := fence.Token(1); ; token++ {
						if err := s.Write(ctx, resource(i), pass(token), token.String()+"."); err != nil {
							ended[i] = err
							return
						}
						acked[i] = token
						if token == 1 {
							first <- struct{}{}
						}
						select {
						case begun <- struct{}{}:
						default:
						}
					}
				})
			}
			for _, wait := range []struct {
				n  int
				on chan struct{}
			}{{writers, first}, {enough, begun}} {
				for range wait.n {
					select {
					case <-wait.on:
					case <-ctx.Done():
						t.Fatal("the writers are too slow")
					}
				}
			}
			if err := srv.Crash(); err != nil {
				t.Fatal(err)
			}
			wg.Wait()
			for i, err := range ended {
				if errors.As(err, new(*fence.StaleError)) {
					t.Errorf("writer %d stopped before the crash: %v", i, err)
				}
			}
			if err := srv.Restart(); err != nil {
				t.Fatal(err)
			}
			for i := range writers {
				text, err := s.Read(ctx, resource(i))
				for range 20 { // use up the connections that died with the server
					if err == nil {
						break
					}
					text, err = s.Read(ctx, resource(i))
				}
				if err != nil {
					t.Fatal(err)
				}
				last := strings.TrimSuffix(text, ".")
				written, err := strconv.ParseUint(last[strings.LastIndexByte(last, '.')+1:], 10, 64)
				token := fence.Token(written)
				if err != nil || token < acked[i] || token > acked[i]+1 {
					t.Errorf("writer %d: the text ends in %q, and %d was acknowledged", i, last[max(0, len(last)-20):], acked[i])
				}
				if token < 2 {
					continue
				}
				var stale *fence.StaleError
				if err := s.Write(ctx, resource(i), pass(token-1), "late"); !errors.As(err, &stale) || stale.Stored != token {
					t.Errorf("writer %d: the text ends in %d; a write by %d: %v", i, token, token-1, err)
				}
			}
		})
	}
}
