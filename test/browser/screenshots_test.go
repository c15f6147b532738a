//go:build screenshots

package browser

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
)

// TestScreenshots saves screenshots of every page for manual review: on an empty broker, with the
// shop fixture, with a work queue, with shovels and federation, and with long names.
// "make screenshots" runs it and sets the directory.
func TestScreenshots(t *testing.T) {
	dir := os.Getenv("LEVERET_SCREENSHOTS")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	t.Run("empty", func(t *testing.T) {
		n := start(t)
		login := openTab(t, n.uiURL())
		login.see("Password")
		login.screenshot(dir, view{name: "login"})
		login.login("guest", "guest")
		var all []view
		for _, hash := range []string{"", "queues", "exchanges", "map", "connections", "users", "vhosts", "policies",
			"streams", "tasks", "limits", "definitions", "logs"} {
			all = append(all, view{name: "empty-" + cmp.Or(hash, "overview"), hash: "#/" + hash})
		}
		login.screenshotViews(dir, all)
	})
	t.Run("shop", func(t *testing.T) {
		p := startShop(t).openUI("")
		p.seeShopFindings()
		p.screenshotViews(dir, shopViews())
	})
	t.Run("work", func(t *testing.T) {
		startWorkQueue(t).openUI("").screenshotViews(dir, workViews())
	})
	t.Run("tasks", func(t *testing.T) {
		n := start(t)
		n.addTasks("mail")
		n.openUI("").screenshotViews(dir, taskViews("mail"))
	})
	t.Run("topics", func(t *testing.T) {
		startWithTopic(t).openUI("").screenshotViews(dir, topicViews())
	})
	t.Run("links", func(t *testing.T) {
		n, other := startWithLinks(t)
		n.addLinks(other)
		n.openUI("").screenshotViews(dir, linkViews())
	})
	t.Run("amqp10", func(t *testing.T) {
		n := start(t)
		n.addAMQP10Client()
		p := n.openUI("#/connections")
		p.see("AMQP 1.0")
		p.screenshot(dir, view{name: "amqp10-connections"})
		p.click("app" + markup)
		p.see("Container ID")
		p.screenshot(dir, view{name: "amqp10-connection"})
	})
	t.Run("long", func(t *testing.T) {
		p, views := longNameViews(t)
		p.screenshotViews(dir, views)
	})
}

func (p *page) screenshotViews(dir string, views []view) {
	p.see("Traffic")
	for _, v := range views {
		p.showView(v)
		p.screenshot(dir, v)
	}
}

// screenshot captures the current page at each width and in both color schemes.
func (p *page) screenshot(dir string, v view) {
	p.t.Helper()
	for _, width := range []int64{375, 1280, 1920} {
		for _, colorScheme := range []string{"light", "dark"} {
			p.emulate(width, colorScheme)
			eval[int](p, "await new Promise(done => setTimeout(done, 150, 1))") // lets the page render again
			png, err := chromedp.Run(p.ctx, chromedp.CaptureScreenshot())
			if err != nil {
				p.t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%s-%d-%s.png", v.name, width, colorScheme)), png,
				0o644); err != nil {
				p.t.Fatal(err)
			}
		}
	}
	p.emulate(1280, "light")
}
