package remote

import (
	"slices"
	"testing"

	"github.com/leveretmq/leveret/queue"
)

// sizeRecorder is a Sink that records the body sizes of its deliveries.
type sizeRecorder []int

func (r *sizeRecorder) Deliver(ds []queue.Delivery) int {
	for i := range ds {
		*r = append(*r, len(ds[i].Body))
	}
	return len(ds)
}
func (r *sizeRecorder) Cancelled()  {}
func (r *sizeRecorder) Admit() bool { return true }

// A message that is assigned to a redirected consumer cannot be sent. After the conversion it would
// reach a competing consumer behind later messages, without the redelivered flag.
func TestRedirectedConsumerIsAssignedNoMessages(t *testing.T) {
	for _, steps := range [][]string{
		{"attach", "start", "redirect"},
		{"attach", "start", "redirect", "resume"},
		{"attach", "redirect", "start"},
		{"redirect", "attach", "start"},
	} {
		q := queue.New(queueOptions(nopScheduler{}))
		var received sizeRecorder
		local, err := q.Attach(queue.ConsumerOptions{Tag: "local", Sink: &received})
		if err != nil {
			t.Fatal(err)
		}
		local.Start()
		peer := NewPeer("b", oneQueue{q}, discardSender{})
		for _, step := range steps {
			switch step {
			case "attach":
				a := attachRequest{consumerID: 1, queueID: q.ID(), channelID: 1, opt: queue.ConsumerOptions{Tag: "remote"}}
				if err := peer.Handle(msgAttach, a.append(nil)); err != nil {
					t.Fatal(err)
				}
			case "start":
				peer.server.consumers[1].consumer.Start()
			case "resume":
				peer.server.consumers[1].consumer.Resume()
			case "redirect":
				peer.Redirect(q.ID(), func() {})
			}
		}
		want := []int{1, 2, 3, 4}
		for _, size := range want {
			publishBody(q, size)
		}
		if !slices.Equal(received, want) {
			t.Errorf("after %q, the local consumer received %v, want %v", steps, received, want)
		}
	}
}
