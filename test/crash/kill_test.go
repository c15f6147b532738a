package crash

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

const (
	barrierQueue = "crash.marks" // a confirm from this queue proves that earlier writes are durable
	queueCount   = 3
)

// TestKill kills the broker under load, in repeated rounds on one data directory. Every fifth round
// uses SIGTERM instead, and every seventh kills the broker again during recovery. An external
// broker is only stopped, because it gives weaker guarantees after a kill.
func TestKill(t *testing.T) {
	rounds := envInt(t, "LEVERET_KILL_ROUNDS", 20)
	seed := uint64(envInt(t, "LEVERET_KILL_SEED", 1))
	broker := harness.Start(t)
	declareQueues(t, broker.URL())
	tr := newTracker()
	tr.losesRedelivered = harness.External()
	seen := 0
	for round := 1; round <= rounds; round++ {
		random := rand.New(rand.NewPCG(seed, uint64(round)))
		seen += killRound(t, broker, tr, round, random)
		for n, violation := range tr.violations {
			if n == 20 {
				t.Errorf("and %d more", len(tr.violations)-n)
				break
			}
			t.Error(violation)
		}
		if t.Failed() {
			t.Fatalf("round %d of %d, seed %d", round, rounds, seed)
		}
	}
	t.Logf("%d rounds: %d messages published, %d durably acked, %d seen after a restart", rounds, tr.next, tr.durableAcks, seen)
}

func killRound(t *testing.T, broker *harness.Broker, tr *tracker, round int, random *rand.Rand) int {
	t.Helper()
	tr.startRound()
	work := &workload{url: broker.URL(), seed: random.Uint64(), tracker: tr}
	x := newTransactions()
	if err := work.startAll(x); err != nil {
		t.Fatalf("round %d: %v", round, err)
	}
	time.Sleep(time.Duration(200+random.IntN(800)) * time.Millisecond)
	at := time.Now()
	if round%5 == 0 || harness.External() {
		broker.Stop()
	} else {
		broker.Kill()
	}
	work.clients.Wait()
	tr.recordKill(at)
	if round%7 == 0 && !harness.External() {
		broker.Launch()
		time.Sleep(time.Duration(random.IntN(60)) * time.Millisecond)
		broker.Kill()
	}
	broker.Start()
	seen := 0
	for n := range queueCount {
		seen += verifyQueue(t, broker.URL(), queueName(n), tr, round, random)
	}
	tr.finishRound(round)
	x.check(t, broker.URL(), tr)
	return seen
}

// startAll starts two publishers and a consumer for each queue, and the two transactional clients.
func (w *workload) startAll(x *transactions) error {
	number := uint64(0)
	for n := range queueCount {
		queue := queueName(n)
		for range 2 {
			number++
			if err := w.start(number, w.publisher(fmt.Sprintf("publisher %d", number), queue)); err != nil {
				return err
			}
		}
		number++
		if err := w.start(number, w.consumer(queue)); err != nil {
			return err
		}
	}
	if err := w.start(number+1, x.publish); err != nil {
		return err
	}
	return w.start(number+2, x.move)
}

func declareQueues(t *testing.T, url string) {
	t.Helper()
	channel := client.Open(t, url)
	for _, queue := range []string{barrierQueue, txSourceQueue, txCopyQueue, txTargetQueue} {
		channel.Declare(queue, true, nil)
	}
	for n := range queueCount {
		channel.Declare(queueName(n), true, nil)
	}
	channel.Close()
}

func queueName(n int) string { return fmt.Sprintf("crash.%d", n) }

// envInt returns the positive integer in an environment variable, or fallback if it is not set.
func envInt(t *testing.T, name string, fallback int) int {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		t.Fatalf("%s=%q is not a number of at least 1", name, text)
	}
	return n
}
