package mgmt

import (
	"bufio"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// openLive opens the live event stream as a user.
func (ts *testServer) openLive(user string) *bufio.Scanner {
	c := ts.dial()
	r, _ := http.NewRequest("GET", "/api/leveret/live", nil) // cannot fail
	r.SetBasicAuth(user, user)
	go func() { _ = r.Write(c) }()
	resp, err := http.ReadResponse(bufio.NewReader(c), r)
	if err != nil || resp.StatusCode != http.StatusOK || resp.Header.Get("X-Accel-Buffering") != "no" {
		ts.t.Fatal(resp, err)
	}
	return bufio.NewScanner(resp.Body)
}

func nextQueues(t *testing.T, events *bufio.Scanner) string {
	t.Helper()
	for events.Scan() {
		if events.Text() == "event: queues" && events.Scan() {
			return events.Text()
		}
	}
	t.Fatal("event stream ended", events.Err())
	return ""
}

// TestOneScanServesAllSubscribers checks that the number of scans does not depend on the number of
// clients.
func TestOneScanServesAllSubscribers(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		t := ts.t
		const clients, seconds = 20, 30
		for n := range clients {
			events := ts.openLive("guest")
			go func() {
				for events.Scan() {
				}
			}()
			time.Sleep(time.Duration(n) * 37 * time.Millisecond) // spread the clients over the second
		}
		first := ts.feed.scanAfter(nil).seq
		time.Sleep(seconds * time.Second)
		synctest.Wait()
		if scans := ts.feed.scanAfter(nil).seq - first; scans < seconds*8/10 || scans > seconds*12/10 {
			t.Errorf("%d scans in %d seconds for %d clients", scans, seconds, clients)
		}
	})
}

// TestLiveFollowsPermissions checks that a client receives all queues of a virtual host when it
// gains access, and their removal when it loses access.
func TestLiveFollowsPermissions(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		t := ts.t
		ctx, k := t.Context(), ts.opt.Broker
		if _, err := k.Users.Put(ctx, broker.UserOptions{Name: "eve", Password: new("eve"),
			Tags: []string{"management"}}); err != nil {
			t.Fatal(err)
		}
		ts.declareQueues(1) // in the default virtual host
		mine, all := ts.openLive("eve"), ts.openLive("guest")
		const queue = `"vhost":"/","name":"q00000"`
		expect := func(user string, events *bufio.Scanner, changed, removed string) {
			t.Helper()
			got := nextQueues(t, events)
			nowChanged, nowRemoved, _ := strings.Cut(got, `],"gone":[`)
			if strings.Contains(nowChanged, queue) != (changed != "") ||
				strings.Contains(nowRemoved, queue) != (removed != "") {
				t.Errorf("%s received %s, want changed %q, gone %q", user, got, changed, removed)
			}
		}
		expect("eve", mine, "", "")
		expect("guest", all, queue, "")
		if _, err := k.Users.PutPermission(ctx, meta.Permission{User: "eve", VHost: "/"}); err != nil {
			t.Fatal(err)
		}
		expect("eve", mine, queue, "")
		expect("eve", mine, "", "")
		if err := k.Users.DeletePermission(ctx, "/", "eve"); err != nil {
			t.Fatal(err)
		}
		expect("eve", mine, "", queue)
		expect("eve", mine, "", "")
		expect("guest", all, "", "")
	})
}

// TestLaggingSubscriberIsDetected checks the limit on how many scans a subscriber can keep in
// memory.
func TestLaggingSubscriberIsDetected(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		t := ts.t
		r := ts.feed.scanAfter(nil)
		for range maxScanLag {
			time.Sleep(time.Second)
			ts.feed.scanAfter(nil)
		}
		if ts.feed.isLagging(r) {
			t.Error("subscriber counts as lagging before the limit")
		}
		time.Sleep(time.Second)
		if ts.feed.scanAfter(nil); !ts.feed.isLagging(r) {
			t.Error("subscriber beyond the limit does not count as lagging")
		}
	})
}
