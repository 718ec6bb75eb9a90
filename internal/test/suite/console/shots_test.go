package console

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"image"
	"image/color"
	"image/png"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chromedp/chromedp"
)

var shots = flag.String("shots", "", "directory for the screenshots of docs/console.md; if empty, none are taken")

// screenshot saves a screenshot of the page if -shots is set.
func (p *page) screenshot(name string) {
	p.t.Helper()
	if *shots == "" || strings.ContainsAny(name, "# ") { // these views are not in the docs
		return
	}
	small, err := reducePalette(get(p, chromedp.CaptureScreenshot()))
	if err == nil {
		err = os.WriteFile(*shots+"/"+name+".png", small, 0o644)
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

// reducePalette shrinks a PNG to about a third of its size. It keeps the most frequent colors
// and those that differ clearly from them, and maps the rest to the nearest kept color.
func reducePalette(picture []byte) ([]byte, error) {
	from, err := png.Decode(bytes.NewReader(picture))
	if err != nil {
		return nil, err
	}
	bounds, often := from.Bounds(), map[color.Color]int{}
	for y := range bounds.Dy() {
		for x := range bounds.Dx() {
			often[from.At(x, y)]++
		}
	}
	colors := slices.SortedFunc(maps.Keys(often), func(a, b color.Color) int { return often[b] - often[a] })
	to, index := image.NewPaletted(bounds, nil), map[color.Color]uint8{}
	for _, c := range colors {
		if len(to.Palette) < 256 && (len(to.Palette) < 16 || !similarColors(c, to.Palette.Convert(c))) {
			to.Palette = append(to.Palette, c)
		}
	}
	for _, c := range colors {
		index[c] = uint8(to.Palette.Index(c))
	}
	for y := range bounds.Dy() {
		for x := range bounds.Dx() {
			to.SetColorIndex(x, y, index[from.At(x, y)])
		}
	}
	var out bytes.Buffer
	err = (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&out, to)
	return out.Bytes(), err
}

func similarColors(a, b color.Color) bool {
	r, g, b1, _ := a.RGBA()
	r2, g2, b2, _ := b.RGBA()
	most := 0
	for _, d := range []int{int(r) - int(r2), int(g) - int(g2), int(b1) - int(b2)} {
		most = max(most, d, -d)
	}
	return most < 12<<8
}

// generateLoad keeps a server busy so that the plots have data.
func (n *node) generateLoad(ctx context.Context) {
	for ctx.Err() == nil {
		if hold, ok := n.try("locks/acquire", map[string]any{"names": []string{"imports/asia"}, "ttl": "1m", "owner": "imports-1:6"})["hold"].(map[string]any); ok {
			n.try("locks/release", map[string]any{"name": "imports/asia", "token": hold["token"]})
		}
		time.Sleep(time.Duration(rand.IntN(40)) * time.Millisecond)
	}
}

// playRushHour causes a minute of waiting for the overview's plot: a restock blocks one item three times,
// one host becomes slow at orders, an audit holds the ledger, and every reader of the catalog gives up.
func (n *node) playRushHour() {
	var calls sync.WaitGroup
	use := func(start, length float64, owner, name, wait string) { // in seconds
		calls.Go(func() {
			time.Sleep(time.Duration(start * float64(time.Second)))
			if hold, ok := n.try("locks/acquire", object{"names": []string{name}, "ttl": "1m", "owner": owner + ":1", "wait": wait})["hold"].(object); ok {
				time.Sleep(time.Duration(length * float64(time.Second)))
				n.try("locks/release", object{"name": name, "token": hold["token"]})
			}
		})
	}
	random := rand.New(rand.NewPCG(1, 1))
	web := func() string { return fmt.Sprint("web-", 1+random.IntN(4)) }
	for i := range 700 {
		at, owner, length := 58*random.Float64(), web(), 0.3
		if owner == "web-3" && at > 22 && at < 50 {
			length = 3 + 4*random.Float64()
		}
		use(at, length, owner, fmt.Sprint("orders/", 1000+i), "1m")
		use(at+0.1, 0.01, "mailer-1", fmt.Sprint("orders/", 1000+i), "1m")
		use(at, 0.1, web(), fmt.Sprint("inventory/sku-", 3+random.IntN(5)), "1m")
	}
	for _, at := range []float64{2, 25, 48} {
		use(at, 6, "restock", "inventory/sku-7", "1m")
	}
	use(10, 9, "audit", "ledger", "1m")
	use(33, 14, "export", "catalog", "1m")
	for i := range 58 {
		use(float64(i), 0.3, web(), "ledger", "1m")
		use(33.5+float64(i)/5, 0, web(), "catalog", "2s")
	}
	calls.Wait()
}

// shopExpectations covers seedShop and seedJobs. The report is overdue by the time of the screenshots.
const shopExpectations = `
- {lock: jobs/report, succeeds-every: 1m}
- {lock: jobs/backup, succeeds-every: 26h, runs-at-most: 2h}
- {lock: leader/web, vacant-at-most: 1m}
- {prefix: orders/, refused-at-most: 5%}
`

// seedJobs creates a job that has begun to fail, and a group of workers with a failing item.
func (n *node) seedJobs() {
	for i, owner := range []string{"app-1:2210", "app-2:3107", "app-1:2954", "app-2:3811"} {
		n.runJob("jobs/report", owner, i < 2)
		if *shots != "" {
			time.Sleep(3 * time.Second) // spreads the runs over the timeline
		}
	}
	for i, owner := range []string{"outbox-7d9f8b6c5d-x2k9p:1", "outbox-7d9f8b6c5d-qw4zt:1"} {
		lease := n.call("leases/grant", object{"ttl": "10m", "owner": owner}, "")["leaseId"]
		metadata := []object{{}, {"distlock.failing": "TimeoutError"}}[i]
		names := []string{fmt.Sprintf("outbox/workers/%d/2-0000000a", i+1), fmt.Sprint("outbox/items/", i)}
		n.call("locks/acquire", object{"names": names, "leaseId": lease, "metadata": metadata}, "")
	}
}

// seedShop creates example locks for an online shop.
func (n *node) seedShop() {
	type m = map[string]any
	take := func(owner string, metadata m, names ...string) {
		n.call("locks/acquire", m{"names": names, "ttl": "10m", "owner": owner, "metadata": metadata}, "")
	}
	wait := func(owner string, lease any, names ...string) {
		request := m{"names": names, "waitForever": true}
		if lease == nil {
			request["owner"], request["ttl"] = owner, "10m"
		} else {
			request["leaseId"] = lease
		}
		before := n.status().Waiters
		go func() { // blocks until the server exits
			n.try("locks/acquire", request)
		}()
		eventually(n.t, owner+" waits", func() bool { return n.status().Waiters > before })
	}
	alice := n.call("leases/grant", m{"ttl": "10m", "owner": "billing-1:4711"}, "")["leaseId"]
	n.call("locks/acquire", m{"names": []string{"orders/42"}, "leaseId": alice, "metadata": m{"step": "invoice"}}, "")
	take("payments-settlement-7d9f8b6c5d-x2k9p:1", m{}, "customers/7")
	take("nightly:19238", m{}, "reports")
	take("web-1:80", m{"value": "10.0.0.7:80"}, "leader/web")
	take("cron-2:81", m{"value": "10.0.0.9:81"}, "leader/cron")
	for _, name := range []string{"orders/17", "orders/23", "orders/81", "imports/eu", "imports/us", "schema"} {
		take("billing-2:4712", m{}, name)
	}
	wait("", alice, "customers/7")
	wait("billing-3:902", nil, "orders/42")
	wait("support-backoffice-5c6b7d8f9-qw4zt:1", nil, "orders/42")
	wait("mailer-1:77", nil, "customers/7")
	wait("web-2:80", nil, "leader/web")
}
