package console

import (
	"encoding/json"
	"net/http"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// openPlot opens an overview whose plot has four steps of a minute. The ledger has two waiters in the second step, and one in the third.
func openPlot(t *testing.T) *page {
	t.Helper()
	n := serve(t).ready()
	n.hold("ledger", "audit")
	start := time.Date(2025, 3, 12, 9, 0, 0, 0, time.UTC)
	row := object{
		"name": "ledger", "waited": "3m", "waits": 2, "holds": 3, "holders": []object{}, "workloads": []object{}, "locks": []object{},
		"waitedByStep": []string{"0s", "2m", "1m", "0s"},
	}
	profile := object{"rows": []object{row}, "total": row, "since": start, "until": start.Add(4 * time.Minute), "gaps": []object{}, "refusals": []object{}}
	p := openPage(t, n.intercept(map[string]http.HandlerFunc{
		"/v1/locks/contention": func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(profile) },
	}), "#/overview")
	p.waitFor("document.querySelector('.plot path')")
	return p
}

const (
	plotReading = ".reading .share"
	zoomedIn    = "decodeURIComponent(location.hash) === '#/overview?since=2025-03-12T09:01:00Z&until=2025-03-12T09:03:00Z'"
)

func TestPlotByPointer(t *testing.T) {
	p := openPlot(t)
	p.waitForText("All checks pass") // the layout is final
	box := get(p, chromedp.Evaluate[[]float64]("(({x, width, bottom}) => [x, width, bottom - 5])(document.querySelector('.area').getBoundingClientRect())"))
	x, y := func(step float64) float64 { return box[0] + box[1]*(step+0.5)/4 }, box[2]
	p.do(chromedp.MouseEvent("mouseMoved", x(2), y))
	p.waitForAll(plotReading, "ledger1")
	p.do(chromedp.MouseEvent("mouseMoved", 0, 0))
	p.waitFor("!document.querySelector('.reading')")

	left := []chromedp.MouseOption{chromedp.ButtonLeft, chromedp.ClickCount(1)}
	p.do(chromedp.MouseEvent("mousePressed", x(2), y, left...), chromedp.MouseEvent("mouseMoved", x(1), y, chromedp.ButtonLeft))
	p.waitForAll(plotReading, "ledger1.5")
	p.do(chromedp.MouseEvent("mouseReleased", x(1), y, left...))
	p.waitFor(zoomedIn)
	p.waitFor("history.back() ?? true")
	p.waitFor("location.hash === '#/overview' && document.querySelector('.plot path')")

	p.waitForText("All checks pass")
	p.do(chromedp.MouseClickXY(x(1), y))
	p.waitForAll("h1", "ledger")
}

func TestPlotByKeyboard(t *testing.T) {
	p := openPlot(t)
	p.tabTo("Refresh")
	p.press(kb.Tab, kb.Tab) // past the period
	p.waitForAll(plotReading, "ledger2")
	p.checkAccessibility("the plot with its values")
	p.press(kb.ArrowLeft)
	p.waitFor("document.activeElement.ariaValueText.endsWith('no waits')")
	p.press(kb.Escape)
	p.waitFor("!document.querySelector('.reading')")
	p.do(chromedp.KeyEvent(kb.ArrowRight, chromedp.KeyModifiers(chromedp.ModifierShift)))
	p.waitForAll(plotReading, "ledger1.5")
	p.press(kb.Enter)
	p.waitFor(zoomedIn + " && document.querySelector('[name=until]') && document.activeElement.matches('.area')")
}
