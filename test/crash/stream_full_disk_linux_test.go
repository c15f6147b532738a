package crash

import (
	"fmt"
	"os"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// TestStreamFullDisk fills the disk while both protocols write a stream. The broker must raise the disk alarm,
// keep serving readers, and resume without a loss when there is space again.
func TestStreamFullDisk(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	b := startStreamBroker(t, harness.Options{Dir: dir, Under: onDiskOf(dir, 200)}, "disk_free_limit.absolute = 0\n")
	l := startLoad(t, streamLoad, b.node())
	watcher := client.Open(t, b.URL())
	blocked := watcher.Connection.NotifyBlocked(make(chan amqp.Blocking, 100))
	filling := fmt.Sprintf("/proc/%d/root%s/filling", b.PID(), dir)
	fillDisk(t, filling)
	for deadline := time.Now().Add(client.Timeout); len(blocked) == 0; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the broker did not raise the disk alarm")
		}
		watcher.Send("", "nowhere", amqp.Publishing{}) // only a publishing connection learns of an alarm
	}
	if got := <-blocked; !got.Active || got.Reason != "low on disk" {
		t.Fatalf("got %+v, want the disk alarm", got)
	}
	l.Verify()
	if err := os.Remove(filling); err != nil {
		t.Fatal(err)
	}
	l.AwaitProgress()
	l.AwaitMessages(1000)
	l.Verify()
}
