//go:build !race

package server

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
)

// TestScrapeAllocatesLittlePerQueue bounds the bytes that each metrics endpoint allocates per
// queue.
func TestScrapeAllocatesLittlePerQueue(t *testing.T) {
	o := Options{HTTP: "127.0.0.1:0", Metrics: "127.0.0.1:0"}
	o.Web.API.SampleEvery = time.Hour // sampling would allocate too
	s, err := Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := s.Shutdown(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	few, more := 1000, testkit.Size(20_000, 5000, 5000)
	allocated := func(path string) int64 {
		const rounds = 5
		// After a collection or on another processor, the pool may have no compressor, which takes a megabyte.
		defer debug.SetGCPercent(debug.SetGCPercent(-1))
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
		scrapeAll(t, s, path)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range rounds {
			scrapeAll(t, s, path)
		}
		runtime.ReadMemStats(&after)
		return int64(after.TotalAlloc-before.TotalAlloc) / rounds
	}
	paths := map[string]int64{ // maximum bytes per queue
		"/metrics": 96, "/metrics/per-object": 768 /* 8 per value */, "/metrics/detailed?family=queue_coarse_metrics": 256,
	}
	declareMany(t, s, 0, few)
	base := map[string]int64{}
	for path := range paths {
		base[path] = allocated(path)
	}
	declareMany(t, s, few, more)
	for path, limit := range paths {
		per := (allocated(path) - base[path]) / int64(more-few)
		t.Logf("%s: %d bytes per queue, baseline %d", path, per, base[path])
		if per > limit {
			t.Errorf("%s allocates %d bytes per queue, want at most %d", path, per, limit)
		}
	}
}

// scrapeAll reads a whole metrics response.
func scrapeAll(t *testing.T, s *Server, path string) {
	t.Helper()
	resp := apitest.Client{HTTP: http.DefaultClient}.Open(t, "GET", "http://"+s.MetricsAddr()+path, "")
	if n, err := io.Copy(io.Discard, resp.Body); err != nil || n == 0 || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %d bytes, status %d, %v", path, n, resp.StatusCode, err)
	}
}

// declareMany declares the queues numbered [from, to) with one definitions import.
func declareMany(t *testing.T, s *Server, from, to int) {
	t.Helper()
	var queues []map[string]any
	for i := from; i < to; i++ {
		queues = append(queues, map[string]any{"name": fmt.Sprint("queue.", i), "vhost": "/", "durable": true,
			"auto_delete": false, "arguments": map[string]any{}})
	}
	raw, err := json.Marshal(map[string]any{"queues": queues})
	if err != nil {
		t.Fatal(err)
	}
	apitest.Guest(s.HTTPAddr()).Expect(t, http.StatusNoContent, "POST", "definitions", string(raw))
}
