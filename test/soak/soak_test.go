package soak

import (
	"context"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

func TestSoak(t *testing.T) {
	if harness.External() {
		t.Skip("this test depends on Leveret's runtime metrics")
	}
	length, seed := settings(t)
	api, metrics := "127.0.0.1:"+testkit.ReservePort(t), "127.0.0.1:"+testkit.ReservePort(t)
	b := harness.StartWith(t, harness.Options{Arguments: []string{"--http", api, "--metrics", metrics, "--log-level", "error"}})
	begun := time.Now()
	var first usage
	for n := 1; !t.Failed(); n++ {
		messages := runRound(t, b, api, rand.New(rand.NewPCG(seed, uint64(n))))
		now := awaitIdleUsage(t, b, metrics, first)
		t.Logf("round %d, %v: %d messages; %v", n, time.Since(begun).Round(time.Second), messages, now)
		if n == 1 {
			first = now
		} else if time.Since(begun) >= length {
			now.compare(t, first)
			break
		}
	}
	if t.Failed() {
		t.Logf("LEVERET_SOAK=%v LEVERET_SOAK_SEED=%d", length, seed)
	}
}

func settings(t *testing.T) (length time.Duration, seed uint64) {
	t.Helper()
	seed = 1
	var err error
	if s := os.Getenv("LEVERET_SOAK"); s != "" {
		if length, err = time.ParseDuration(s); err != nil || length <= 0 {
			t.Fatalf("LEVERET_SOAK=%q is not a duration such as 10m", s)
		}
	}
	if s := os.Getenv("LEVERET_SOAK_SEED"); s != "" {
		if seed, err = strconv.ParseUint(s, 10, 64); err != nil {
			t.Fatalf("LEVERET_SOAK_SEED=%q is not a number", s)
		}
	}
	return length, seed
}

// runRound runs all flows until every message has arrived, with the churn clients and the operator
// running alongside. It returns the number of confirmed messages.
func runRound(t *testing.T, b *harness.Broker, api string, random *rand.Rand) (messages int) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var flowGroup, churnGroup sync.WaitGroup
	begin := func(group *sync.WaitGroup, name string, work func(*rand.Rand) error) {
		r := rand.New(rand.NewPCG(random.Uint64(), 0))
		group.Go(func() {
			if err := work(r); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	list := flows()
	for _, f := range list {
		f.url = b.URL()
		begin(&flowGroup, f.name, f.run)
	}
	for range 3 {
		begin(&churnGroup, "clients", func(r *rand.Rand) error { return (&churn{url: b.URL()}).run(ctx, r) })
	}
	begin(&churnGroup, "operator", func(r *rand.Rand) error {
		return (&operator{api: "http://" + api + "/api/", address: b.Address()}).run(ctx, r)
	})
	flowGroup.Wait()
	cancel()
	churnGroup.Wait()
	for _, f := range list {
		messages += f.tracker.confirmed
	}
	return messages
}
