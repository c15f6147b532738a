package cluster

import (
	"encoding/binary"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testport"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/server"
)

// TestClockBehindAfterRestore runs a node once with its clock ahead, and then restores it from an
// older backup with the correct clock. Every message that the node confirms afterwards must be in
// the quorum queue. The test simulates the wrong clock by storing the incarnation that this clock
// would produce.
func TestClockBehindAfterRestore(t *testing.T) {
	t.Parallel()
	t.Run("control", func(t *testing.T) { restoreAfterClockSkew(t, 0) })
	t.Run("clock was one hour ahead", func(t *testing.T) { restoreAfterClockSkew(t, time.Hour) })
}

func restoreAfterClockSkew(t *testing.T, skew time.Duration) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	seeds, root, nodes := testport.Addresses(t, 3), t.TempDir(), make([]*server.Server, 3)
	up := func(i int) {
		var err error
		nodes[i], err = server.Start(t.Context(),
			server.Options{DataDir: filepath.Join(root, inProcessNames[i]), NodeName: inProcessNames[i],
				AMQP: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler), Cluster: server.Cluster{
					Listen: seeds[i], Seeds: seeds, Secret: []byte("s"),
				}})
		if err != nil {
			t.Error(err)
		}
	}
	down := func(i int) { must(nodes[i].Shutdown(t.Context())) }
	publish := func(i int, body string) bool {
		c, ch := openInProcess(t, nodes[i])
		defer c.Close()
		_, err := ch.QueueDeclare("q", true, false, false, false, client.Table{"x-queue-type": "quorum"})
		must(err)
		must(ch.Confirm(false))
		sent, err := ch.PublishWithDeferredConfirm("", "q", true, false,
			client.Publishing{DeliveryMode: 2, Body: []byte(body)})
		must(err)
		return sent.Wait()
	}
	var all sync.WaitGroup
	for i := range nodes {
		all.Go(func() { up(i) })
	}
	all.Wait()
	time.Sleep(13 * time.Second) // new nodes become voters after 10 s
	publish(0, "first")

	dir := filepath.Join(root, inProcessNames[2])
	down(2)
	must(exec.Command("cp", "-a", dir, dir+".backup").Run())
	store, err := persistence.OpenMeta(filepath.Join(dir, "meta.db"))
	must(err)
	incarnation := uint64(time.Now().Add(skew).UnixMilli()) << 20
	must(store.Commit([]persistence.Change{
		{Key: []byte{0, 'i'}, Value: binary.BigEndian.AppendUint64(nil, incarnation)},
	}))
	must(store.Close())
	up(2)
	publish(2, "before the restore")
	time.Sleep(2 * time.Second)
	down(2)
	must(os.RemoveAll(dir))
	must(os.Rename(dir+".backup", dir))
	for i := range 2 { // the other nodes restart too, so that they forget the node's incarnation
		down(i)
		up(i)
	}
	up(2)
	time.Sleep(5 * time.Second)

	want := map[string]bool{}
	for _, body := range []string{"a", "b", "c"} {
		if publish(2, body) {
			want[body] = true
		}
	}
	c, ch := openInProcess(t, nodes[0])
	confirmed := len(want)
	for {
		d, ok, err := ch.Get("q", true)
		must(err)
		if !ok {
			break
		}
		delete(want, string(d.Body))
	}
	c.Close()
	if len(want) > 0 || confirmed == 0 {
		t.Errorf("%d of %d confirmed messages are not in the queue", len(want), confirmed)
	}
	for i := range nodes {
		down(i)
	}
}

// inProcessNames are the names of the nodes that run inside the test process.
var inProcessNames = []string{"n0@127.0.0.1", "n1@127.0.0.1", "n2@127.0.0.1"} // read-only

// openInProcess opens a connection and a channel to an in-process node.
func openInProcess(t *testing.T, n *server.Server) (*client.Connection, *client.Channel) {
	t.Helper()
	c, err := client.Dial(n.URL())
	if err != nil {
		t.Fatal(err)
	}
	ch, err := c.Channel()
	if err != nil {
		t.Fatal(err)
	}
	return c, ch
}
