package crash

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// onDiskOf returns a command prefix that mounts a tmpfs of the given size on dir, visible only to that
// command. It uses a user namespace where that is allowed, and otherwise requires root.
func onDiskOf(dir string, megabytes int) []string {
	flags := "-rm"
	if exec.Command("unshare", flags, "true").Run() != nil {
		flags = "-m"
	}
	script := fmt.Sprintf(`mount -t tmpfs -o size=%dm tmpfs "$0" && exec "$@"`, megabytes)
	return []string{"unshare", flags, "sh", "-c", script, dir}
}

// startOnSmallDisk starts a broker on a 60 MB disk, with no free disk space limit.
func startOnSmallDisk(t *testing.T) *harness.Broker {
	t.Helper()
	dir, conf := t.TempDir(), filepath.Join(t.TempDir(), "conf")
	if err := os.WriteFile(conf, []byte("disk_free_limit.absolute = 0\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return harness.StartWith(t, harness.Options{Dir: dir, Under: onDiskOf(dir, 60), Arguments: []string{"--config", conf}})
}

// TestFullDisk fills the disk completely. Publishers must be blocked, a consumer must still be able
// to declare queues and free space, and no confirmed message may be lost.
func TestFullDisk(t *testing.T) {
	if harness.External() {
		t.Skip("this test does not apply to an external broker")
	}
	broker := startOnSmallDisk(t)
	publisher := client.Open(t, broker.URL())
	publisher.Declare("full.work", true, nil)
	blocked := publisher.Connection.NotifyBlocked(make(chan amqp.Blocking, 100))
	if err := publisher.Confirm(false); err != nil {
		t.Fatal(err)
	}
	confirmed := 0
	var pending *amqp.DeferredConfirmation
	for pending == nil {
		m := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: fmt.Appendf(nil, "%d %100000s", confirmed, "")}
		c, err := publisher.PublishWithDeferredConfirm("", "full.work", false, false, m)
		if err != nil {
			t.Fatal(err)
		}
		select {
		case <-c.Done():
			confirmed++
		case b := <-blocked:
			if !b.Active || b.Reason != "low on disk" {
				t.Fatalf("%+v", b)
			}
			pending = c
		case <-time.After(client.Timeout):
			t.Fatalf("neither confirmed nor blocked after %d messages", confirmed)
		}
	}
	fillDisk(t, fmt.Sprintf("/proc/%d/root%s/filling", broker.PID(), broker.Dir()))

	consumer := client.Open(t, broker.URL())
	for n := range 20 {
		consumer.Declare(fmt.Sprint("full.", n, strings.Repeat("x", 200)), true, nil)
	}
	consumer.Prefetch(10)
	deliveries := consumer.Deliveries("full.work", false)
	for n := range confirmed {
		d := client.Take(t, deliveries, 1)[0]
		if !strings.HasPrefix(string(d.Body), fmt.Sprint(n, " ")) {
			t.Fatalf("message %d is %.20q", n, d.Body)
		}
		if err := d.Ack(false); err != nil {
			t.Fatal(err)
		}
	}
	select {
	case <-pending.Done():
	case <-time.After(client.Timeout):
		t.Error("the publisher is still blocked")
	}
}

// TestFullDiskForLargeMessage publishes a message that does not fit on the disk while the log still
// has free space. The message must wait outside the log, and arrive once consumers have freed
// space.
func TestFullDiskForLargeMessage(t *testing.T) {
	if harness.External() {
		t.Skip("this test does not apply to an external broker")
	}
	broker := startOnSmallDisk(t)
	publisher, consumer := client.Open(t, broker.URL()), client.Open(t, broker.URL())
	publisher.Declare("full.large", true, nil)
	blocked := publisher.Connection.NotifyBlocked(make(chan amqp.Blocking, 100))
	if err := publisher.Confirm(false); err != nil {
		t.Fatal(err)
	}
	publish := func(size int) *amqp.DeferredConfirmation {
		t.Helper()
		m := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: make([]byte, size)}
		c, err := publisher.PublishWithDeferredConfirm("", "full.large", false, false, m)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	const small = 200
	for range small {
		if !publish(100_000).Wait() {
			t.Fatal("not confirmed")
		}
	}
	data := fmt.Sprintf("/proc/%d/root%s", broker.PID(), broker.Dir())
	for prepared := 0; prepared == 0; <-time.After(10 * time.Millisecond) { // wait for the spare segment
		spares, err := filepath.Glob(data + "/log/spare-*")
		if err != nil {
			t.Fatal(err)
		}
		prepared = len(spares)
	}
	fillDisk(t, data+"/filling")
	large := publish(17 << 20)
	select {
	case b := <-blocked:
		if !b.Active || b.Reason != "low on disk" {
			t.Fatalf("%+v", b)
		}
	case <-large.Done():
		t.Fatal("confirmed although the disk is full")
	case <-time.After(client.Timeout):
		t.Error("not blocked")
	}
	deliveries := consumer.Deliveries("full.large", false)
	for n := range small + 1 {
		d := client.Take(t, deliveries, 1)[0]
		if want := n == small; want != (len(d.Body) == 17<<20) {
			t.Fatalf("message %d has %d bytes", n, len(d.Body))
		}
		if err := d.Ack(false); err != nil {
			t.Fatal(err)
		}
	}
	if !large.Wait() {
		t.Error("the large message is not confirmed")
	}
}

// The marker of an interrupted reset is all that the node can delete.
func TestMemberFinishesItsResetOnAFullDisk(t *testing.T) {
	used, dir := t.TempDir(), t.TempDir()
	harness.StartWith(t, harness.Options{Dir: used}) // a reset keeps the format file
	fill := fmt.Sprintf(`cp %q "$0"; head -c 8M /dev/zero >"$0/reset-incomplete-member"; `+
		`cat /dev/zero >"$0/ballast"; exec "$@"`, filepath.Join(used, "format"))
	b := harness.StartWith(t, harness.Options{Dir: dir, Under: append(onDiskOf(dir, 10), "sh", "-c", fill, dir)})
	if !strings.Contains(b.Output(), "finished an interrupted reset") {
		t.Error("the reset is not finished")
	}
}

// fillDisk writes to a file until the disk is full.
func fillDisk(t *testing.T, path string) {
	t.Helper()
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for err == nil {
		_, err = f.Write(make([]byte, 4096))
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
}
