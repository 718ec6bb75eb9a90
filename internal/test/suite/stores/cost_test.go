package stores

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/filefence"
	"github.com/distlock/distlock/fence/redisfence"
)

// BenchmarkCost alternates guarded and unguarded writes in one run, on servers that sync every write to
// disk. It reports the median of each in microseconds, and their ratio.
//
//	cd internal/test/suite/stores && go test -run '^$' -bench Cost -benchtime 2000x
func BenchmarkCost(b *testing.B) {
	const text = "0123456789abcdef0123456789abcdef"
	p := pass(7)
	ctx := context.Background()
	ten := map[string]fence.Pass{}
	for i := range 10 {
		ten[strconv.Itoa(i)] = p
	}

	for _, on := range databases {
		sqls := func(b *testing.B) *texts {
			var dsn string
			switch on.name {
			case "PostgreSQL":
				dsn = durablePostgres.get(b).DSN
			case "MySQL", "MariaDB":
				dsn = durableMySQL.get(b).DSN
			default:
				dsn = "file:" + filepath.Join(b.TempDir(), "db") + "?_pragma=busy_timeout(60000)&_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)"
			}
			x := newTexts(b, on, openDSN(b, on.driver, dsn))
			if err := (rows{x}).Write(ctx, "r", p, text); err != nil {
				b.Fatal(err)
			}
			return x
		}
		// The value changes every time, because a database may skip a write that changes nothing.
		update := func(x *texts) string {
			return fmt.Sprintf("UPDATE %s SET text = %s WHERE id = %s", x.table, on.placeholder(1), on.placeholder(2))
		}
		b.Run(on.name+"/column", func(b *testing.B) {
			x := sqls(b)
			compare(b, func(n int) error {
				_, err := x.db.ExecContext(ctx, update(x), strconv.Itoa(n), hash("r"))
				return err
			}, func(n int) error {
				return x.column.Update(ctx, x.db, "r", p, hash("r"), "text = "+on.placeholder(1), strconv.Itoa(n))
			})
		})
		cases := map[string]map[string]fence.Pass{"row": {"r": p}, "rows of 10 resources": ten}
		if on.name == "PostgreSQL" {
			cases["row with functions"] = cases["row"]
			b.Run(on.name+"/distlock_admit on a protected table", func(b *testing.B) {
				bare, x := sqls(b), sqls(b)
				schema := x.installFunctions(b)
				if _, err := x.db.ExecContext(ctx, "SELECT "+schema+".distlock_protect($1, 'r')", x.table); err != nil {
					b.Fatal(err)
				}
				compare(b, func(n int) error {
					tx, err := bare.db.BeginTx(ctx, nil)
					if err != nil {
						return err
					}
					_, err = tx.ExecContext(ctx, update(bare), strconv.Itoa(n), hash("r"))
					return errors.Join(err, tx.Commit())
				}, func(n int) error {
					return admitted{rows{x}, schema}.transact(ctx, "r", p, func(tx *sql.Tx) error {
						_, err := tx.ExecContext(ctx, update(x), strconv.Itoa(n), hash("r"))
						return err
					})
				})
			})
		}
		for name, passes := range cases {
			b.Run(on.name+"/"+name, func(b *testing.B) {
				x := sqls(b)
				if name == "row with functions" {
					x.installFunctions(b)
				}
				compare(b, func(n int) error {
					tx, err := x.db.BeginTx(ctx, nil)
					if err != nil {
						return err
					}
					defer tx.Rollback()
					if _, err := tx.ExecContext(ctx, update(x), strconv.Itoa(n), hash("r")); err != nil {
						return err
					}
					return tx.Commit()
				}, func(n int) error {
					tx, err := x.db.BeginTx(ctx, nil)
					if err != nil {
						return err
					}
					defer tx.Rollback()
					admission, err := x.guard.AdmitAll(ctx, tx, passes)
					if err != nil {
						return err
					}
					if _, err := tx.ExecContext(ctx, update(x), strconv.Itoa(n), hash("r")); err != nil {
						return err
					}
					if err := admission.Confirm(ctx); err != nil {
						return err
					}
					return tx.Commit()
				})
			})
		}
	}
	b.Run("Redis", func(b *testing.B) {
		c := redis.NewClient(&redis.Options{Addr: durableRedis.get(b).DSN})
		defer c.Close()
		v := newValues(c)
		compare(b, func(n int) error { return c.Set(ctx, v.key("r"), strconv.Itoa(n), 0).Err() },
			func(n int) error {
				return v.guard.Write(ctx, "r", p, []redisfence.Command{redisfence.Do("SET", v.key("r"), strconv.Itoa(n))})
			})
	})
	for _, rises := range []bool{false, true} {
		name := "file/same grant"
		if rises {
			name = "file/first write of a grant"
		}
		b.Run(name, func(b *testing.B) {
			dir := b.TempDir()
			g, err := filefence.New(dir)
			if err != nil {
				b.Fatal(err)
			}
			token := p
			compare(b, func(n int) error { return replace(dir, strconv.Itoa(n)) }, func(n int) error {
				if rises {
					token.Token++
					token.Floor++
				}
				return g.Write(ctx, "r", token, filefence.Bytes([]byte(strconv.Itoa(n)), 0o600))
			})
		})
	}
	for _, kind := range []string{"HTTP", "gRPC"} {
		b.Run(kind, func(b *testing.B) {
			open := func(guarded bool) target {
				s := newTarget(b, kind, guarded)
				to, err := connect(s)
				if err != nil {
					b.Fatal(err)
				}
				b.Cleanup(func() { to.close() })
				return to
			}
			bare, guarded := open(false), open(true)
			compare(b, func(n int) error { return bare.write(ctx, fence.Pass{Token: 7, Floor: 7}, strconv.Itoa(n)) },
				func(n int) error { return guarded.write(ctx, fence.Pass{Token: 7, Floor: 7}, strconv.Itoa(n)) })
		})
	}
}

// replace writes a file atomically without a guard: it writes a temporary file, syncs it, renames it and
// syncs the directory.
func replace(dir, text string) error {
	f, err := os.Create(filepath.Join(dir, "bare.new"))
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.WriteString(text); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), filepath.Join(dir, "bare")); err != nil {
		return err
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}

// compare runs both writes in every iteration, and alternates which goes first.
func compare(b *testing.B, bare, guarded func(n int) error) {
	b.Helper()
	writes := [2]func(int) error{bare, guarded}
	var took [2][]time.Duration
	n := 0
	for turn := 0; b.Loop(); turn++ {
		for i := range 2 {
			i = (i + turn) % 2
			n++
			began := time.Now()
			if err := writes[i](n); err != nil {
				b.Fatal(err)
			}
			took[i] = append(took[i], time.Since(began))
		}
	}
	var median [2]float64
	for i := range took {
		slices.Sort(took[i])
		median[i] = float64(took[i][len(took[i])/2]) / float64(time.Microsecond)
	}
	b.ReportMetric(0, "ns/op") // would cover both writes, which is not useful
	b.ReportMetric(math.Round(median[0]), "µs-bare")
	b.ReportMetric(math.Round(median[1]), "µs-guarded")
	b.ReportMetric(median[1]/median[0], "ratio")
}
