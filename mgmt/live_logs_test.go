package mgmt

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// openLogs opens the log stream as guest. The returned function reads the next n lines.
func (ts *testServer) openLogs(query string) func(n int) string {
	c := ts.dial()
	go send(c, "GET /api/leveret/logs"+query+asGuest+"\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil || resp.StatusCode != http.StatusOK {
		ts.t.Fatal(resp, err)
	}
	in := bufio.NewReader(resp.Body)
	return func(n int) string {
		ts.t.Helper()
		var all strings.Builder
		for n > 0 {
			line, err := in.ReadString('\n')
			if err != nil {
				ts.t.Fatal(err, all.String())
			}
			if line != ":\n" && line != "\n" {
				all.WriteString(line)
				n--
			}
		}
		return all.String()
	}
}

// TestLogStream checks that the stream has the buffered lines and then new ones, including the
// attributes from Logger.With.
func TestLogStream(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		t := ts.t
		inner := slog.NewTextHandler(io.Discard, &slog.HandlerOptions{Level: slog.LevelDebug})
		log := slog.New(ts.opt.Log.Handler(inner)).With("domain", "connection")
		at := time.Now().UnixMilli()
		log.Debug("hidden")
		log.Info("Größe\n<b>", "n", 1, "ok", true, "err", errors.New("a \"b\""))
		all, bad := ts.openLogs(""), ts.openLogs("?level=error")
		log.WithGroup("g").Warn("w", "took", time.Second)
		log.Error("e")
		want := fmt.Sprintf("event: log\ndata: {\"at\":%d,\"level\":\"info\",\"text\":\"Größe\\n<b>\",\"fields\":{\"domain\":\"connection\",\"n\":1,\"ok\":true,\"err\":\"a \\\"b\\\"\"}}\n", at) +
			fmt.Sprintf("event: log\ndata: {\"at\":%d,\"level\":\"warning\",\"text\":\"w\",\"fields\":{\"domain\":\"connection\",\"g.took\":\"1s\"}}\n", at)
		last := fmt.Sprintf("event: log\ndata: {\"at\":%d,\"level\":\"error\",\"text\":\"e\",\"fields\":{\"domain\":\"connection\"}}\n", at)
		if got := all(6); got != want+last {
			t.Errorf("got %s, want %s", got, want+last)
		}
		if got := bad(2); got != last {
			t.Errorf("got %s, want %s", got, last)
		}
		if w := ts.asOperator(t, "GET", "/api/leveret/logs?level=x", nil); w.Code != 400 ||
			!strings.Contains(w.Body.String(), `"field":"level"`) {
			t.Errorf("%d %s", w.Code, w.Body)
		}
		if _, err := ts.opt.Broker.Users.Put(t.Context(),
			broker.UserOptions{Name: "eve", Password: new("eve"), Tags: []string{"management"}}); err != nil {
			t.Fatal(err)
		}
		c := ts.dial()
		go send(c, strings.Replace("GET /api/leveret/logs"+asGuest+"\r\n", "Z3Vlc3Q6Z3Vlc3Q=", "ZXZlOmV2ZQ==", 1))
		if resp, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil ||
			resp.StatusCode != http.StatusUnauthorized {
			t.Error(resp, err)
		}
	})
}

// TestLogTailIsBounded checks the limits on lines and bytes, and that a slow client learns how many
// lines it missed.
func TestLogTailIsBounded(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		t := ts.t
		log := slog.New(ts.opt.Log.Handler(slog.NewTextHandler(io.Discard, nil)))
		for range 3 {
			log.Info("before")
		}
		next := ts.openLogs("")
		if got := next(6); strings.Count(got, "before") != 3 {
			t.Fatal(got)
		}
		for n := range 3 * maxTailLines { // the client is not reading
			log.Info(fmt.Sprint("line ", n))
		}
		got := next(2)
		for strings.HasPrefix(got, "event: log") { // skip the events that were in flight
			got = next(2)
		}
		if !strings.HasPrefix(got, "event: lost\ndata: {\"lines\":") {
			t.Errorf("got %s, want the event lost", got)
		}
		for range 300 {
			log.Info(strings.Repeat("ü", maxLogValueBytes))
		}
		if l := ts.opt.Log; l.size > maxTailBytes || l.next-l.first < maxTailBytes/maxLogValueBytes/2 {
			t.Errorf("%d bytes in %d lines", l.size, l.next-l.first)
		}
	})
}
