package broker

import (
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// numberedPartitions returns the partition names and binding keys that RabbitMQ's tools generate.
func numberedPartitions(name string, n int) (partitions, keys []string) {
	for i := range n {
		partitions, keys = append(partitions, name+"-"+strconv.Itoa(i)), append(keys, strconv.Itoa(i))
	}
	return partitions, keys
}

func replyCode(err error) message.Code {
	e := new(message.Error)
	errors.As(err, &e)
	return e.Code
}

func TestSuperStreamLifecycle(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	partitions, keys := numberedPartitions("orders", 12) // orders-10 sorts before orders-2 by name
	n.must(c.CreateSuperStream("orders", partitions, keys, message.Table{{Name: "x-max-age", Value: "1h"}}))
	n.must(c.declare(QueueDeclare{Queue: "audit", Durable: true}))
	n.must(c.bind("audit", "orders", "7"))
	n.must(publishTo(c.NewPublisher(1, nil), "orders", "7"))
	if got := readyCount(t, c.Session, "orders-7"); got != 1 {
		t.Errorf("partition 7 has %d messages, want 1", got)
	}
	n.restart()
	c = n.client("guest", "/")
	if got, err := c.Partitions("orders"); err != nil || !slices.Equal(got, partitions) {
		t.Errorf("partitions are %v, %v", got, err)
	}
	for key, want := range map[string][]string{"7": {"orders-7"}, "12": nil} {
		if got, err := c.RouteSuperStream("orders", key); err != nil || !slices.Equal(got, want) {
			t.Errorf("key %s routes to %v, %v; want %v", key, got, err, want)
		}
	}
	n.must(c.DeleteSuperStream("orders"))
	n.restart()
	if v := n.vhosts["/"]; len(v.queues) != 1 || v.queues["audit"] == nil || v.exchanges["orders"] != nil {
		t.Errorf("%d queues remain, want only the classic queue and no exchange", len(v.queues))
	}
	c = n.client("guest", "/")
	_, partitionsErr := c.Partitions("orders")
	_, routeErr := c.RouteSuperStream("orders", "7")
	for _, err := range []error{partitionsErr, routeErr, c.DeleteSuperStream("orders")} {
		expectAMQPError(t, err, message.NotFound, "no exchange 'orders' in vhost '/'")
	}
}

func TestRefusedSuperStreamChangesNothing(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "taken", Durable: true}))
	n.must(c.declareExchange(ExchangeDeclare{Exchange: "taken", Type: "direct"}))
	n.limit("", "/", "max-queues", 3)
	tooMany, tooManyKeys := numberedPartitions("s", MaxPartitions+1)
	two, long := []string{"a", "b"}, strings.Repeat("x", 256)
	exchanges := len(n.vhosts["/"].exchanges)
	for _, tc := range []struct {
		name             string
		partitions, keys []string
		args             message.Table
		want             string
	}{
		{"", two, two, nil, "1 to 255 bytes"},
		{"amq.s", two, two, nil, "must not start with 'amq.'"},
		{"s", nil, nil, nil, "1 to 1000 partitions, not 0"},
		{"s", tooMany, tooManyKeys, nil, "1 to 1000 partitions, not 1001"},
		{"s", two, two[:1], nil, "2 partitions and 1 keys"},
		{"s", []string{"a", "a\n"}, two, nil, "listed twice"},
		{"s", []string{"a", long}, two, nil, "invalid partition"},
		{"s", two, []string{"a", long}, nil, "binding key of partition 'b'"},
		{"s", two, two, message.Table{{Name: "x-max-age", Value: "soon"}}, "x-max-age"},
		{"s", two, two, message.Table{{Name: "x-queue-type", Value: "quorum"}}, "must be a stream"},
		{"s", tooMany[:3], tooManyKeys[:3], nil, "queue limit in vhost '/' (3)"},
		{"taken", two, two, nil, "there is an exchange named 'taken'"},
		{"s", []string{"a", "taken"}, two, nil, "there is a queue named 'taken'"},
	} {
		err := c.CreateSuperStream(tc.name, tc.partitions, tc.keys, tc.args)
		exists := strings.HasPrefix(tc.want, "there is")
		if err == nil || !strings.Contains(err.Error(), tc.want) || errors.Is(err, ErrSuperStreamExists) != exists ||
			!exists && replyCode(err) != message.PreconditionFailed {
			t.Errorf("got %v, want %q", err, tc.want)
		}
		if v := n.vhosts["/"]; len(v.queues) != 1 || len(v.exchanges) != exchanges {
			t.Fatalf("%q left %d queues and %d exchanges", tc.want, len(v.queues), len(v.exchanges))
		}
	}
	n.must(c.CreateSuperStream("s", two, two, nil)) // reaches the limit exactly
}

func TestSuperStreamPermissions(t *testing.T) {
	n := newNode(t)
	n.user("app", "/")
	partitions, keys := numberedPartitions("s", 2)
	admin := n.client("guest", "/")
	for _, p := range []meta.Permission{
		{Configure: "^s-", Write: ".*", Read: ".*"},
		{Configure: "^s(-0)?$", Write: ".*", Read: ".*"},
		{Configure: ".*", Write: "^s(-0)?$", Read: ".*"},
		{Configure: ".*", Write: ".*", Read: "^s-"},
	} {
		p.User, p.VHost = "app", "/"
		_, err := n.Users.PutPermission(t.Context(), p)
		n.must(err)
		c := n.client("app", "/")
		if err := c.CreateSuperStream("s", partitions, keys, nil); replyCode(err) != message.AccessRefused {
			t.Errorf("%+v: creation returned %v", p, err)
		}
		n.must(admin.CreateSuperStream("s", partitions, keys, nil))
		if err := c.DeleteSuperStream("s"); replyCode(err) != message.AccessRefused {
			t.Errorf("%+v: deletion returned %v", p, err)
		}
		n.must(admin.DeleteSuperStream("s"))
	}
}

func TestDeleteSuperStreamRefusesOrdinaryExchange(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "s", Durable: true,
		Arguments: message.Table{{Name: "x-queue-type", Value: "stream"}}}))
	n.must(c.bind("s", "amq.direct", "k"))
	expectAMQPError(t, c.DeleteSuperStream("amq.direct"), message.NotFound,
		"exchange 'amq.direct' in vhost '/' is not a super stream")
	if got, err := c.Partitions("amq.direct"); err != nil || !slices.Equal(got, []string{"s"}) {
		t.Errorf("partitions are %v, %v", got, err)
	}
}

func TestSuperStreamSurvivesExportAndImport(t *testing.T) {
	from, to := newNode(t), newNode(t)
	partitions, keys := numberedPartitions("orders", 12)
	from.must(from.client("guest", "/").CreateSuperStream("orders", partitions, keys, nil))
	exported, err := json.Marshal(from.Export())
	from.must(err)
	for _, n := range []*node{to, from} { // a repeated import must not duplicate the bindings
		_, err := n.Import(t.Context(), exported)
		n.must(err)
	}
	got := to.Views.SuperStreams("/")
	if len(got) != 1 || len(got[0].Partitions) != 12 || !reflect.DeepEqual(got, from.Views.SuperStreams("/")) {
		t.Errorf("imported %+v, exported %+v", got, from.Views.SuperStreams("/"))
	}
}

func TestCachedPartitionsFollowTheTopology(t *testing.T) {
	c := newScript(t)
	expect := func(err error, want ...string) {
		t.Helper()
		if got := c.KnownPartitions("amq.direct"); err != nil || !slices.Equal(got, want) {
			t.Fatalf("partitions %v, error %v; want %v", got, err, want)
		}
	}
	for _, name := range []string{"a", "b"} {
		expect(c.declare(QueueDeclare{Queue: name, Durable: true,
			Arguments: message.Table{{Name: "x-queue-type", Value: "stream"}}}))
	}
	expect(c.bind("b", "amq.direct", ""), "b")
	expect(c.bind("a", "amq.direct", ""), "a", "b")
	expect(c.unbind("b", "amq.direct", ""), "a")
	expect(c.deleteQueue("a"))
}
