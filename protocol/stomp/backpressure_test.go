package stomp

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
)

// consumeOne returns a client with an unacknowledged message of the queue "in", and the header that acknowledges it.
func consumeOne(n *node, headers ...string) (c *stomptest.Client, id string) {
	c = n.dial().Connect(headers...)
	c.Do("SEND", "m", "destination:/queue/in")
	c.Do("SUBSCRIBE", "", "id:1", "destination:/queue/in", "ack:client")
	return c, "id:" + c.ExpectMessage("m").Get("ack")
}

func TestAlarmBlocksSendButNotAck(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c, id := consumeOne(n)
		n.broker.Alarms.Set(broker.DiskAlarm, true)
		c.Do("BEGIN", "", "transaction:t")
		c.Send("SEND", "1", "destination:/queue/out", "receipt:1")
		c.Send("UNSUBSCRIBE", "", "id:1", "receipt:2")
		c.Do("ACK", "", id)
		c.Send("DISCONNECT", "", "receipt:3")
		pass(time.Hour)
		if state := n.registry.Connections()[0].State; state != "blocked" {
			t.Errorf("the state is %s", state)
		}
		n.expectReady("out", -1)
		n.broker.Alarms.Set(broker.DiskAlarm, false)
		for _, id := range []string{"1", "2", "3"} {
			c.Expect("RECEIPT", "receipt-id:"+id)
		}
		n.expectReady("out", 1)
		n.expectReady("in", 0)
	})
}

func TestAckDoesNotOvertakeTransaction(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c, first := consumeOne(n)
		c.Send("SEND", "m", "destination:/queue/in")
		second := "id:" + c.ExpectMessage("m").Get("ack")
		c.Do("BEGIN", "", "transaction:t")
		c.Do("ACK", "", first, "transaction:t")
		n.broker.Alarms.Set(broker.DiskAlarm, true)
		c.Send("COMMIT", "", "transaction:t", "receipt:commit")
		c.Send("ACK", "", second, "receipt:ack") // it would cover the first message too
		synctest.Wait()
		n.broker.Alarms.Set(broker.DiskAlarm, false)
		c.Expect("RECEIPT", "receipt-id:commit")
		c.Expect("RECEIPT", "receipt-id:ack")
	})
}

func TestAlarmStopsReading(t *testing.T) {
	for _, size := range []int{10 << 10, 300 << 10} {
		withNode(t, Settings{}, func(t *testing.T, n *node) {
			const messages = 40
			c := n.dial().Connect("heart-beat:1000,0")
			n.broker.Alarms.Set(broker.MemoryAlarm, true)
			sent := make(chan error, messages)
			go func() {
				for range messages {
					sent <- c.WriteFrame("SEND", strings.Repeat("x", size), "destination:/queue/q")
				}
			}()
			if pass(10 * time.Minute); len(sent)*size > maxBacklogBytes+size {
				t.Errorf("the server has read %d frames of %d bytes", len(sent), size)
			}
			n.broker.Alarms.Set(broker.MemoryAlarm, false)
			n.expectReady("q", messages)
		})
	}
}

func TestClientLeavesDuringAlarm(t *testing.T) {
	for wait, want := range map[time.Duration]int{time.Minute / 2: 1, 2 * time.Minute: -1} {
		withNode(t, Settings{}, func(t *testing.T, n *node) {
			c, _ := consumeOne(n)
			n.broker.Alarms.Set(broker.DiskAlarm, true)
			c.Send("SEND", "m", "destination:/queue/out")
			c.Close()
			n.expectReady("in", 1)
			pass(wait)
			n.broker.Alarms.Set(broker.DiskAlarm, false)
			if n.expectReady("out", want); len(n.registry.Connections()) > 0 {
				t.Error("the connection is still listed")
			}
		})
	}
}

func TestClientThatNeverReads(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		const messages = 100
		c, publisher := n.dial().Connect(), n.dial().Connect()
		c.Do("SUBSCRIBE", "", "id:1", "destination:/queue/q", "ack:client")
		for range messages {
			publisher.Do("SEND", strings.Repeat("x", 64<<10), "destination:/queue/q")
		}
		if connections := n.registry.Connections(); connections[0].Wire.Pending+connections[1].Wire.Pending > 1<<20 {
			t.Error("more than 1 MiB of output is pending")
		}
		pass(3 * time.Minute)
		n.expectReady("q", messages)
	})
}

func TestUnreadErrorsStopTheReader(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c, frames, sent := n.dial().Connect(), strings.Repeat("X\n\n\x00", 1000), 0
		for ; c.WriteString(frames) == nil; sent += 1000 {
			if sent > 100_000 {
				t.Fatal("the server keeps reading")
			}
		}
		if synctest.Wait(); len(n.registry.Connections()) > 0 {
			t.Error("the connection is still listed")
		}
	})
}

func TestLargeFrames(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c := n.dial().Connect()
		c.Do("SUBSCRIBE", "", "id:1", "destination:/queue/q")
		var bodies []string
		var frames string
		const fits = bufferBytes - 28 // with its headers, exactly the read buffer
		for i, size := range []int{fits, fits + 1, 5, 3 << 20, 5, 5, fits + bufferBytes, 3 << 20, 5} {
			body := strings.Repeat("abcdefg"[i%7:][:1], size)
			if i > 5 {
				body = "\x00" + body // which needs a content-length
			}
			bodies = append(bodies, body)
			frames += stomptest.NewFrame("SEND", body, "destination:/queue/q").Encode()
		}
		go c.WriteString(frames)
		for _, body := range bodies {
			c.ExpectMessage(body)
		}
	})
}

func TestMessageSizeIsCheckedBeforeTheBodyArrives(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		n.broker.SetMaxMessageSize(1 << 20)
		c := n.dial().Connect()
		go c.WriteString("SEND\ndestination:q\ncontent-length:1048577\n\n" + strings.Repeat("x", bufferBytes))
		if f := c.Expect("ERROR"); !strings.Contains(f.Body, "message size 1048577 is larger") {
			t.Errorf("got %v", f)
		}
	})
}

func TestStalledLargeFrameMakesRoom(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		n.broker.Budgets.SetWatermark(1)
		start := "SEND\ndestination:q\ncontent-length:2000000\n\n" + strings.Repeat("x", 1_500_000)
		stalled, waiting := n.dial().Connect(), n.dial().Connect()
		if err := stalled.WriteString(start); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		go waiting.WriteFrame("SEND", strings.Repeat("x", 2*bufferBytes), "destination:q", "receipt:r")
		stalled.Expect("ERROR", "message:precondition_failed")
		if waiting.Expect("RECEIPT"); time.Since(began) != time.Minute {
			t.Errorf("the second frame has waited for %v", time.Since(began))
		}
	})
}

func TestTransactionBudget(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		n.broker.Budgets.SetWatermark(1 << 20)
		c := n.dial().Connect()
		c.Do("BEGIN", "", "transaction:t")
		go func() {
			for range 100 {
				_ = c.WriteFrame("SEND", strings.Repeat("x", 20<<10), "destination:q", "transaction:t") // until it closes
			}
		}()
		if f := c.Expect("ERROR"); !strings.Contains(f.Body, "open transactions use more than") {
			t.Errorf("got %v", f)
		}
		n.expectReady("q", 0)
	})
}

func TestAlarmEndsWhileOutputStopsTheReader(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c, publisher := n.dial().Connect(), n.dial().Connect()
		c.Do("SUBSCRIBE", "", "id:1", "destination:/queue/in")
		if err := c.WriteString("SEND\ndestination:/queue/out\n\nm"); err != nil {
			t.Fatal(err)
		}
		bodies := []string{strings.Repeat("x", 64<<10), strings.Repeat("x", 3<<20)} // one is written, one is pending
		for _, body := range bodies {
			publisher.Do("SEND", body, "destination:/queue/in")
			synctest.Wait()
		}
		n.broker.Alarms.Set(broker.DiskAlarm, true)
		if err := c.WriteString("\x00"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		n.broker.Alarms.Set(broker.DiskAlarm, false)
		pass(2 * time.Second) // the stalled reader uses up the wake-up
		for _, body := range bodies {
			c.ExpectMessage(body)
		}
		n.expectReady("out", 1)
	})
}

func TestTransactionOfClientThatLeftStaysAtomic(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c, id := consumeOne(n)
		c.Do("BEGIN", "", "transaction:t")
		n.broker.Alarms.Set(broker.DiskAlarm, true)
		c.Send("SEND", "copy", "destination:/queue/out", "transaction:t")
		c.Send("ACK", "", id, "transaction:t")
		c.Send("COMMIT", "", "transaction:t")
		c.Send("SEND", "m", "destination:/queue/later")
		c.Close()
		n.expectReady("in", 1)
		n.broker.Alarms.Set(broker.DiskAlarm, false)
		n.expectReady("out", 0)
		n.expectReady("later", 1)
	})
}
