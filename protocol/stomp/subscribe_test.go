package stomp

import (
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/stomptest"
)

func TestNoMessageFollowsTheReceiptOfUnsubscribe(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c := n.dial().Connect()
		c.Do("SUBSCRIBE", "", "id:1", "destination:/queue/q")
		frames := stomptest.NewFrame("SEND", "m", "destination:/queue/q", "receipt:send").Encode() +
			stomptest.NewFrame("UNSUBSCRIBE", "", "id:1", "receipt:unsubscribe").Encode()
		if err := c.WriteString(frames); err != nil {
			t.Fatal(err)
		}
		// The receipt of SEND is a confirm, which may overtake a delivery.
		if first, err := c.ReadFrame(); first.Get("receipt-id") == "send" {
			c.ExpectMessage("m")
		} else if first.Command == "MESSAGE" && first.Body == "m" {
			c.Expect("RECEIPT", "receipt-id:send")
		} else {
			t.Fatalf("the first frame is %v: %v", first, err)
		}
		c.Expect("RECEIPT", "receipt-id:unsubscribe")
	})
}

func TestUnsubscribeDeletesOnlyItsOwnQueue(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c := n.dial().Connect()
		c.Do("SEND", "m", "destination:/queue/other")
		for _, step := range []struct {
			name string
			own  int
		}{{"other", 0}, {"own", -1}} {
			c.Do("SUBSCRIBE", "", "id:1", "destination:/topic/t", "durable:true", "auto-delete:false",
				"x-queue-name:own")
			c.Do("UNSUBSCRIBE", "", "id:1", "durable:true", "x-queue-name:"+step.name)
			n.expectReady("other", 1)
			n.expectReady("own", step.own)
		}
	})
}

func TestQueueNameWithLineBreakIsRefused(t *testing.T) {
	withNode(t, Settings{}, func(t *testing.T, n *node) {
		c := n.dial().Connect()
		for _, name := range []string{"a\nb", "ab\r"} {
			c.Send("SEND", "m", "destination:/queue/"+name, "receipt:r")
			c.Expect("ERROR", "message:Invalid destination")
			c.Send("SUBSCRIBE", "", "id:1", "destination:/topic/t", "x-queue-name:"+name, "receipt:r")
			c.Expect("ERROR", "message:Invalid header")
		}
		n.expectReady("ab", -1)
	})
}
