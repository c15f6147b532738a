package servertest_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

const (
	day      = 24 * time.Hour
	taskTime = 500 * time.Millisecond
)

// advancing is a broker whose clock is a fake one, or that of testing mode.
type advancing struct {
	*server.Server
	t       *testing.T
	ch      *client.Channel
	clock   *servertest.Clock // nil in testing mode
	wait    string            // a further member of the request
	workers sync.WaitGroup    // the goroutines that end with the broker
	done    atomic.Int32      // tasks
}

// onBothClocks runs a test in virtual time, which is the real time of its consumers.
func onBothClocks(t *testing.T, test func(*testing.T, *advancing)) {
	for _, kind := range []string{"fake", "testing mode"} {
		testkit.RunVirtualCase(t, kind, func(t *testing.T) {
			a := &advancing{t: t}
			if kind == "fake" {
				a.clock = servertest.NewClock(time.Now())
			}
			const free = servertest.FreePort
			o := servertest.Options{Clock: a.clock, Testing: true, HTTP: free, MQTT: free, STOMP: free}
			o.Trial.Network = testkit.ServerNetwork()
			t.Cleanup(a.workers.Wait)
			a.Server = servertest.Start(t, o)
			a.ch = client.Open(t, a.URL())
			test(t, a)
		})
	}
}

// advance returns how long the advance took.
func (a *advancing) advance(d time.Duration) time.Duration {
	began := time.Now()
	if a.clock != nil {
		a.clock.Advance(d)
	} else {
		apitest.Guest(a.HTTPAddr()).Call(a.t, "POST", "leveret/clock/advance",
			fmt.Sprintf(`{"ms":%d%s}`, d.Milliseconds(), a.wait))
	}
	return time.Since(began)
}

func (a *advancing) setWait(d time.Duration) {
	if a.wait = fmt.Sprintf(`,"consumer_wait_ms":%d`, d.Milliseconds()); a.clock != nil {
		a.clock.SetConsumerWait(d)
	}
}

func (a *advancing) schedule(keys string) {
	apitest.Guest(a.HTTPAddr()).Call(a.t, "PUT", "parameters/schedule/%2F/s", `{"value":{`+keys+`}}`)
}

// work starts a worker that takes d for each task. next receives a task, and returns the function that settles it.
func (a *advancing) work(d time.Duration, next func() (settle func(), ok bool)) {
	a.workers.Go(func() {
		for settle, ok := next(); ok; settle, ok = next() {
			time.Sleep(d)
			a.done.Add(1)
			settle()
		}
	})
	synctest.Wait() // until the worker waits for a task, or works on one
}

// consume starts a worker on the queue q. Its settlements fail only on a closed channel, which ends the deliveries.
func (a *advancing) consume(d time.Duration, requeue bool) {
	ch := client.Open(a.t, a.URL())
	ch.Prefetch(1)
	deliveries := ch.Deliveries("q", false)
	a.work(d, func() (func(), bool) {
		task, ok := <-deliveries
		if requeue {
			return func() { _ = task.Reject(true) }, ok
		}
		return func() { _ = task.Ack(false) }, ok
	})
}

func expectDuration(t *testing.T, took, want time.Duration) {
	t.Helper()
	if took < want || took > want+100*time.Millisecond {
		t.Errorf("the advance took %v, want %v", took, want)
	}
}

func TestAdvanceRunsNightlySchedule(t *testing.T) {
	onQueue := func(kind string) func(*testing.T, *advancing) {
		return func(t *testing.T, a *advancing) {
			a.ch.Declare("q", true, amqp.Table{"x-queue-type": kind})
			a.ch.Bind("q", "run", "amq.topic")
			a.consume(taskTime, false)
		}
	}
	for name, startWorker := range map[string]func(*testing.T, *advancing){
		"classic": onQueue("classic"), "quorum": onQueue("quorum"), "stream": onQueue("stream"),
		"AMQP 1.0": func(t *testing.T, a *advancing) {
			a.ch.Declare("q", true, nil)
			a.ch.Bind("q", "run", "amq.topic")
			conn, err := amqp10test.Dial(a.Addr(), amqp10test.Guest)
			testkit.Check(t, err)
			t.Cleanup(conn.Close)
			link, err := conn.Begin().Receiver("/queues/q")
			testkit.Check(t, err)
			link.Grant(10)
			a.work(taskTime, func() (func(), bool) {
				d, err := link.Receive()
				return func() { link.Settle(d, wire.Accepted) }, err == nil
			})
		},
		"STOMP": func(t *testing.T, a *advancing) {
			c := stomptest.Dial(t, a.STOMPAddr()).Connect()
			c.Do("SUBSCRIBE", "", "id:1", "destination:/topic/run", "ack:client-individual")
			a.work(taskTime, func() (func(), bool) {
				f, err := c.ReadFrame()
				return func() { _ = c.WriteFrame("ACK", "", "id:"+f.Get("ack")) }, err == nil && f.Command == "MESSAGE"
			})
		},
		"MQTT": func(t *testing.T, a *advancing) {
			c := mqtttest.Dial(t, a.MQTTAddr(), mqtttest.V5).Connect(mqtttest.Packet{CleanStart: true})
			c.Subscribe("run", 1)
			a.work(taskTime, func() (func(), bool) {
				p, err := c.Read()
				ack := mqtttest.Packet{Type: mqtttest.Puback, ID: p.ID}.Encode(mqtttest.V5)
				return func() { _ = c.Write(ack) }, err == nil && p.Type == mqtttest.Publish
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			onBothClocks(t, func(t *testing.T, a *advancing) {
				startWorker(t, a)
				a.schedule(`"cron":"30 2 * * *","exchange":"amq.topic","routing-key":"run"`)
				expectDuration(t, a.advance(3*day), 3*taskTime)
				testkit.Equal(t, "runs", a.done.Load(), 3)
				a.advance(day)
				testkit.Equal(t, "runs after another day", a.done.Load(), 4)
			})
		})
	}
}

func TestOneAdvanceRunsAllRetries(t *testing.T) {
	onBothClocks(t, func(t *testing.T, a *advancing) {
		a.ch.Declare("dead", true, nil)
		a.ch.Declare("q", true, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 5, "x-delayed-retry-min": 600_000,
			"x-delayed-retry-multiplier": 2, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
		a.consume(taskTime, true)
		a.ch.Publish("q", amqp.Persistent, "task")
		a.advance(day)
		testkit.Equal(t, "attempts", a.done.Load(), 6)
		testkit.Equal(t, "dead letters", a.ch.Passive("dead").Messages, 1)
	})
}

func TestAdvanceWaitsWhileConsumerMakesProgress(t *testing.T) {
	onBothClocks(t, func(t *testing.T, a *advancing) {
		a.ch.Declare("q", true, nil)
		a.ch.Publish("q", amqp.Persistent, "1", "2", "3", "4", "5", "6")
		a.consume(taskTime, false)
		a.advance(day)
		testkit.Equal(t, "tasks", a.done.Load(), 6)
	})
}

func TestConsumerWaitCanBeSet(t *testing.T) {
	onBothClocks(t, func(t *testing.T, a *advancing) {
		a.ch.Declare("q", true, nil)
		a.consume(3*time.Second, false)
		a.schedule(`"cron":"30 2 * * *","queue":"q"`)
		a.setWait(4 * time.Second)
		expectDuration(t, a.advance(2*day), 6*time.Second)
		a.setWait(0)
		expectDuration(t, a.advance(day), 0)
	})
}

func TestHeldDeliveryIsAwaitedOnce(t *testing.T) {
	for name, hold := range map[string]func(*testing.T, *client.Channel){
		"consume": func(t *testing.T, ch *client.Channel) { client.Next(t, ch.Deliveries("q", false)) },
		"get": func(t *testing.T, ch *client.Channel) {
			_, _, err := ch.Get("q", false)
			testkit.Check(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			onBothClocks(t, func(t *testing.T, a *advancing) {
				a.ch.Declare("q", true, nil)
				a.ch.Publish("q", amqp.Persistent, "task")
				closed := a.ch.NotifyClose(make(chan *amqp.Error, 1))
				hold(t, a.ch)
				expectDuration(t, a.advance(0), 0)
				expectDuration(t, a.advance(20*time.Minute), time.Second)
				testkit.Equal(t, "closed early", a.ch.IsClosed(), false)
				expectDuration(t, a.advance(20*time.Minute), 0)
				testkit.Equal(t, "reply code", (<-closed).Code, amqp.PreconditionFailed)
			})
		})
	}
}

// A Celery worker holds a task with an ETA while it runs others.
func TestHeldDeliveryDoesNotHideLaterOnes(t *testing.T) {
	onBothClocks(t, func(t *testing.T, a *advancing) {
		a.ch.Declare("q", true, nil)
		a.ch.Publish("q", amqp.Persistent, "held")
		deliveries := a.ch.Deliveries("q", false)
		client.Next(t, deliveries)
		a.work(taskTime, func() (func(), bool) {
			d, ok := <-deliveries
			return func() { _ = d.Ack(false) }, ok
		})
		a.schedule(`"every":"5m","queue":"q"`)
		expectDuration(t, a.advance(16*time.Minute), time.Second+3*taskTime)
		testkit.Equal(t, "runs", a.done.Load(), 3)
	})
}

func TestSingleThreadedConsumerIsAwaitedTwice(t *testing.T) {
	onBothClocks(t, func(t *testing.T, a *advancing) {
		a.ch.Declare("q", true, nil)
		deliveries := a.ch.Deliveries("q", false)
		a.schedule(`"every":"1m","queue":"q"`)
		expectDuration(t, a.advance(10*time.Minute), 2*time.Second)
		for range 3 {
			testkit.Check(t, client.Take(t, deliveries, 10)[9].Ack(true))
			a.ch.Passive("q")
			expectDuration(t, a.advance(10*time.Minute), 20*time.Millisecond)
		}

		// A response during an advance restores the full wait.
		testkit.Check(t, client.Take(t, deliveries, 10)[9].Ack(true))
		a.work(0, func() (func(), bool) {
			d, ok := <-deliveries
			if ok && a.done.Load() > 0 {
				time.Sleep(taskTime)
			}
			return func() { _ = d.Ack(false) }, ok
		})
		expectDuration(t, a.advance(3*time.Minute), 2*taskTime)
	})
}

func TestRedeliveryLoopDoesNotStopTheClock(t *testing.T) {
	onBothClocks(t, func(t *testing.T, a *advancing) {
		a.ch.Declare("q", true, nil)
		a.ch.Publish("q", amqp.Persistent, "task")
		a.consume(50*time.Millisecond, true)
		expectDuration(t, a.advance(10*time.Minute), 10*time.Second)
	})
}

// A delayed exchange keeps its messages as the unacknowledged deliveries of an internal consumer.
func TestAdvanceWaitsOnlyForClientsThatAcknowledge(t *testing.T) {
	onBothClocks(t, func(t *testing.T, a *advancing) {
		a.ch.DurableExchange("later", "x-delayed-message", amqp.Table{"x-delayed-type": "fanout"})
		a.ch.Declare("q", true, nil)
		a.ch.Bind("q", "", "later")
		deliveries := a.ch.Deliveries("q", true)
		a.ch.Send("later", "", amqp.Publishing{Headers: amqp.Table{"x-delay": 3_600_000}})
		a.ch.Passive("q") // the reply proves that the message has arrived
		expectDuration(t, a.advance(day), 0)
		client.Next(t, deliveries)
	})
}
