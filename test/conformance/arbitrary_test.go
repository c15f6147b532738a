package conformance

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server/servertest"
)

const (
	arbitrarySeed    = 7
	declarationCount = 1500
	messageCount     = 1500
)

// generator produces arbitrary arguments, headers and properties.
type generator struct{ *rand.Rand }

func pick[T any](d generator, from ...T) T { return from[d.IntN(len(from))] }

// value returns a field value of a random type, often at the edge of its range.
func (d generator) value(depth int) any {
	if depth > 3 {
		return []any{"V", nil}
	}
	switch kind := pick(d, []byte("IIIIlbBsuitdfVTxDSSSAF")...); kind {
	case 'I', 'l', 'b', 's':
		limit := int64(1)<<(8*intSize(kind)-1) - 1
		return []any{string(kind), pick(d, -limit-1, -1, 0, 1, 2, 100, limit)}
	case 'B', 'u', 'i', 'T':
		return []any{string(kind), pick(d, 0, 1, ^uint64(0)>>(64-8*intSize(kind)))}
	case 't':
		return []any{"t", d.IntN(2) == 0}
	case 'd', 'f':
		return []any{string(kind), pick(d, 0, -1.5, 1e30, 2.5, math.NaN(), math.Inf(1), math.Inf(-1))}
	case 'x', 'S':
		return []any{string(kind), pick(d, "", "1", "-1", "true", "first", "hex:00ff", "repeat:300:x", "99999999999999999999")}
	case 'D':
		return []any{"D", []any{pick(d, 0, 2, 255), pick(d, -1, 0, 1234)}}
	case 'A':
		return []any{"A", []any{d.value(depth + 1), d.value(depth + 1)}[:d.IntN(3)]}
	case 'F':
		return []any{"F", map[string]any{"": d.value(depth + 1), "k": d.value(depth + 1)}}
	}
	return []any{"V", nil}
}

// table returns up to three of the keys of sensible, each with one of its listed values or an
// arbitrary value.
func (d generator) table(sensible map[string][]any) map[string]any {
	names := slices.Sorted(maps.Keys(sensible))
	out := map[string]any{}
	for range d.IntN(4) {
		name := pick(d, names...)
		if values := sensible[name]; len(values) > 0 && d.IntN(2) == 0 {
			out[name] = pick(d, values...)
			continue
		}
		out[name] = d.value(0)
	}
	return out
}

// longStrings returns the words as long string fields.
func longStrings(words ...string) (out []any) {
	for _, w := range words {
		out = append(out, []any{"S", w})
	}
	return out
}

// int32s returns the numbers as signed 32-bit fields.
func int32s(numbers ...int) (out []any) {
	for _, n := range numbers {
		out = append(out, []any{"I", n})
	}
	return out
}

// These tables list the arguments, headers and properties that the broker interprets, with
// meaningful values for them.
var (
	queueTable = map[string][]any{ // read-only
		"x-queue-type": longStrings("classic", "quorum", "quorum", "stream"), "x-message-ttl": int32s(1), "x-expires": int32s(1000), "x-max-length": int32s(1),
		"x-max-length-bytes": int32s(1), "x-max-priority": int32s(3), "x-overflow": longStrings("reject-publish", "reject-publish-dlx"),
		"x-dead-letter-exchange": longStrings("", "amq.direct", "missing"), "x-dead-letter-routing-key": longStrings("k"), "x-single-active-consumer": nil,
		"x-dead-letter-strategy": longStrings("at-most-once", "at-least-once"), "x-queue-mode": longStrings("lazy"), "x-queue-version": int32s(2), "x-delivery-limit": int32s(2),
		"x-queue-leader-locator": longStrings("balanced"), "x-quorum-initial-group-size": int32s(3), "x-max-in-memory-length": nil, "x-max-age": longStrings("1h"), "x-stream-max-segment-size-bytes": int32s(100), "x-initial-cluster-size": int32s(3),
		"x-consumer-timeout": int32s(1000), "x-consumer-timeout-action": nil, "x-expire-anywhere": nil, "x-message-deduplication": nil, "x-cache-size": int32s(2), "x-cache-ttl": int32s(2),
		"x-deduplication-header": longStrings("h"), "x-delayed-retry-min": int32s(1), "x-delayed-retry-max": int32s(5), "x-delayed-retry-multiplier": int32s(2),
		"x-delayed-retry-jitter": int32s(50), "x-delayed-retry-type": longStrings("failed"), "x-unknown": nil, "": nil,
	}
	exchangeTable = map[string][]any{ // read-only
		"alternate-exchange": longStrings("amq.fanout"), "hash-header": longStrings("h"), "hash-property": longStrings("message_id"), "x-recent-history-length": int32s(2),
		"x-cache-size": int32s(2), "x-cache-ttl": int32s(2), "x-cache-persistence": longStrings("disk", "memory"), "x-delayed-type": longStrings("topic", "headers", "x-consistent-hash"), "x-unknown": nil,
	}
	bindingTable = map[string][]any{ // read-only
		"x-match": longStrings("any", "all", "any-with-x"), "h": nil, "x-h": nil, "": nil,
	}
	consumerTable = map[string][]any{ // read-only
		"x-priority": int32s(5), "x-cancel-on-ha-failover": nil, "x-stream-offset": nil, "x-consumer-timeout": int32s(1000), "x-consumer-timeout-action": nil, "x-credit": nil,
	}
	headerTable = map[string][]any{ // read-only
		"h": longStrings("a", "b"), "x-h": nil, "": nil, "x-death": nil, "x-first-death-queue": nil, "x-delivery-count": int32s(1), "CC": nil, "BCC": nil, "x-delay": int32s(1, 5),
		"x-deduplication-header": longStrings("a", "b"), "x-cache-ttl": int32s(1), "x-recent-history-no-store": nil, "repeat:255:n": nil,
	}
	propertyValues = map[string][]any{ // read-only
		"delivery-mode": {0, 1, 2, 2, 2, 3, 255}, "priority": {0, 3, 4, 255}, "timestamp": {0, ^uint64(0)}, "user-id": {"", "guest", "other"},
		"expiration": {"", "0", "1", "-1", "1.5", "x", "315360000001", "hex:ff", "60000"}, "reply-to": {"", "amq.rabbitmq.reply-to", "amq.rabbitmq.reply-to.x", "hex:ff"},
		"content-type": {"", "hex:ff"}, "content-encoding": {"gzip"}, "correlation-id": {"", "repeat:255:c"}, "message-id": {"", "1", "hex:00"}, "type": {"hex:ff"}, "app-id": {""},
	}
)

func (d generator) properties() map[string]any {
	out := map[string]any{}
	for _, name := range slices.Sorted(maps.Keys(propertyValues)) {
		if d.IntN(8) == 0 {
			out[name] = pick(d, propertyValues[name]...)
		}
	}
	if headers := d.table(headerTable); d.IntN(4) > 0 {
		if _, ok := headers["x-death"]; ok && d.IntN(2) == 0 {
			headers["x-death"] = []any{"A", []any{[]any{"F",
				d.table(map[string][]any{"queue": longStrings("classic"), "reason": longStrings("rejected"), "count": nil, "time": nil, "routing-keys": nil})}}}
		}
		if _, ok := headers["CC"]; ok && d.IntN(2) == 0 {
			headers["CC"] = []any{"A", []any{d.value(0), longStrings("quorum")[0]}}
		}
		if _, ok := headers["h"]; ok && d.IntN(4) == 0 {
			headers["h"] = pick(d, nested(25), longStrings("repeat:100000:h")[0])
		}
		out["headers"] = headers
	}
	return out
}

// nested returns tables and arrays nested alternately to the given depth.
func nested(depth int) any {
	if depth == 0 {
		return []any{"F", nil}
	}
	return []any{"F", map[string]any{"": []any{"A", []any{nested(depth - 1)}}}}
}

// client is a connection with two channels. Channel 1 carries operations that may be refused, and
// channel 2 must be unaffected by those refusals.
type client struct {
	t    *testing.T
	conn *conn
	last string // the last operation, for failure messages
}

func newClient(t *testing.T, address string) *client {
	t.Helper()
	k, err := openConn(mustCodec(t), address, login{user: "guest", pass: "guest", vhost: "/"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(k.close)
	c := &client{t: t, conn: k}
	for ch := range uint16(2) {
		c.must(ch+1, "channel.open", nil)
		c.must(ch+1, "confirm.select", nil)
	}
	return c
}

// must sends a method that must succeed, and returns its reply.
func (c *client) must(ch uint16, method string, args map[string]any) event {
	c.t.Helper()
	e, err := c.conn.call(ch, method, args, method+"-ok")
	if err != nil {
		c.t.Fatalf("%v\nafter %s", err, c.last)
	}
	return e
}

// try sends a method on channel 1 and reports whether it succeeded. A refusal must close only that
// channel.
func (c *client) try(method string, args map[string]any) (done bool) {
	c.t.Helper()
	c.last = method + " " + toJSON(args)
	if err := c.conn.send(1, method, args, nil); err != nil {
		c.t.Fatalf("%s: %v", truncate(c.last), err)
	}
	return c.awaitReply(method + "-ok")
}

// awaitReply reads events until one of the replies arrives or the channel is closed. It reports
// whether a reply arrived.
func (c *client) awaitReply(replies ...string) bool {
	c.t.Helper()
	for {
		e, err := c.conn.next(wallTimeout)
		switch {
		case err != nil:
			c.t.Fatalf("%s: %v", truncate(c.last), err)
		case e.kind != "" || e.ch != 1:
			c.t.Fatalf("%s: %s", truncate(c.last), truncate(e.String()))
		case slices.Contains(replies, e.method.name):
			return true
		case e.method.name == "channel.close":
			c.checkRefusal(e)
			return false
		}
	}
}

// checkRefusal checks that a channel.close has one of RabbitMQ's reply codes with the matching text
// prefix, and reopens the channel.
func (c *client) checkRefusal(e event) {
	c.t.Helper()
	prefixes := map[uint64]string{403: "ACCESS_REFUSED - ", 404: "NOT_FOUND - ", 405: "RESOURCE_LOCKED - ", 406: "PRECONDITION_FAILED - "}
	code, _ := e.args["reply-code"].(uint64)
	reason, _ := e.args["reply-text"].(string)
	if prefixes[code] == "" || !strings.HasPrefix(reason, prefixes[code]) || strings.Contains(reason, "%!") ||
		strings.Contains(reason, "<nil>") {
		c.t.Errorf("%s: %s", truncate(c.last), truncate(e.String()))
	}
	if err := c.conn.send(1, "channel.close-ok", nil, nil); err != nil {
		c.t.Fatal(err)
	}
	c.must(1, "channel.open", nil)
	c.must(1, "confirm.select", nil)
	c.must(2, "basic.qos", nil)
}

// publish publishes on channel 1 and waits for the confirm or for the channel to close.
func (c *client) publish(exchange, key string, props map[string]any, body string) {
	c.t.Helper()
	c.last = fmt.Sprintf("publish to %q by %q: %s", exchange, key, toJSON(props))
	args := map[string]any{"exchange": exchange, "routing-key": key, "mandatory": len(props)%2 == 0}
	if err := c.conn.publish(1, args, props, []byte(body)); err != nil {
		c.t.Fatal(err)
	}
	c.awaitReply("basic.ack", "basic.nack")
}

// get fetches a message, settles it with the given method, and returns its body. It returns "" if
// the queue is empty.
func (c *client) get(queue, settle string, requeue bool) (body string) {
	c.t.Helper()
	c.last = "get " + queue
	if err := c.conn.send(2, "basic.get", map[string]any{"queue": queue}, nil); err != nil {
		c.t.Fatal(err)
	}
	e, err := c.conn.next(wallTimeout)
	if err != nil || !e.is(2, "basic.get-ok") && !e.is(2, "basic.get-empty") {
		c.t.Fatalf("get %s: %v, %v", queue, e, err)
	}
	if e.is(2, "basic.get-empty") {
		return ""
	}
	args := map[string]any{"delivery-tag": e.args["delivery-tag"]}
	if settle != "basic.ack" {
		args["requeue"] = requeue
	}
	if err := c.conn.send(2, settle, args, nil); err != nil {
		c.t.Fatal(err)
	}
	return string(e.body)
}

// TestArbitraryArguments declares, binds and consumes with arbitrary arguments. Each operation must
// either succeed or close only its own channel.
func TestArbitraryArguments(t *testing.T) {
	t.Parallel()
	skipIfExternal(t, "RabbitMQ closes the connection for some of these inputs")
	d := generator{rand.New(rand.NewPCG(arbitrarySeed, 1))}
	c := newClient(t, servertest.Start(t).Addr())
	types := []string{"direct", "fanout", "topic", "headers", "x-consistent-hash", "x-modulus-hash", "x-random", "x-local-random", "x-recent-history", "x-message-deduplication", "x-delayed-message"}
	for range declarationCount / testkit.Size(1, 4, 10) {
		queue := map[string]any{"queue": "q", "durable": d.IntN(4) > 0, "exclusive": d.IntN(8) == 0,
			"auto-delete": d.IntN(8) == 0, "arguments": d.table(queueTable)}
		if c.try("queue.declare", queue) {
			c.try("queue.declare", map[string]any{"queue": "q", "durable": queue["durable"], "arguments": d.table(queueTable)})
			if !isStream(queue) && c.try("basic.consume",
				map[string]any{"queue": "q", "consumer-tag": "c", "no-ack": d.IntN(2) == 0, "exclusive": d.IntN(4) == 0, "arguments": d.table(consumerTable)}) {
				c.try("basic.cancel", map[string]any{"consumer-tag": "c"})
			}
		}
		exchange := map[string]any{"exchange": "x", "type": pick(d, types...), "durable": d.IntN(2) > 0,
			"internal": d.IntN(8) == 0, "arguments": d.table(exchangeTable)}
		if c.try("exchange.declare", exchange) {
			binding := map[string]any{"queue": "q", "exchange": "x", "routing-key": pick(d, "", "1", "-1", "#", "99999999999999999999", "repeat:255:1"), "arguments": d.table(bindingTable)}
			if c.try("queue.bind", binding) {
				c.publish("x", "k", d.properties(), "m")
				c.try("queue.unbind", binding)
			}
			exchange["arguments"] = d.table(exchangeTable)
			c.try("exchange.declare", exchange)
		}
		c.try("queue.delete", map[string]any{"queue": "q"})
		c.try("exchange.delete", map[string]any{"exchange": "x"})
	}
}

// isStream reports whether a queue.declare declares a stream, whose consumers are more restricted.
func isStream(declare map[string]any) bool {
	kind, _ := declare["arguments"].(map[string]any)["x-queue-type"].([]any)
	return slices.Equal(kind, []any{"S", "stream"})
}

// TestArbitraryMessages sends arbitrary messages through every type of exchange and queue,
// including retries and dead-lettering, and then restarts the broker. Every queue must keep
// working, before and after the restart.
func TestArbitraryMessages(t *testing.T) {
	t.Parallel()
	skipIfExternal(t, "RabbitMQ does not have all of these types")
	dir := t.TempDir()
	t.Run("messages", func(t *testing.T) {
		s := servertest.Start(t, servertest.Options{Dir: dir, HTTP: "127.0.0.1:0"})
		put := &httpStep{Method: http.MethodPut, Body: map[string]any{"tracing": true}, Status: http.StatusNoContent}
		if err := put.attempt("http://"+s.HTTPAddr()+"/api/vhosts/%2f", []byte(`{"tracing":true}`)); err != nil {
			t.Fatal(err)
		}
		c := newClient(t, s.Addr())
		d := generator{rand.New(rand.NewPCG(arbitrarySeed, 2))}
		declareTopology(c)
		declareWithUnknownArguments(c, d)
		queues := slices.Sorted(maps.Keys(testQueues))
		for range messageCount / testkit.Size(1, 4, 10) {
			c.publish(pick(d, testExchanges...), pick(d, "", "1", "1", "hex:ff", "repeat:255:k", pick(d, queues...)), d.properties(), "poison")
			for range 3 {
				c.get(pick(d, queues...), pick(d, "basic.ack", "basic.reject", "basic.reject", "basic.nack"), d.IntN(2) == 0)
			}
		}
		readViaAPI(t, s.HTTPAddr())
		checkQueuesWork(c, "before")
	})
	t.Run("restarted", func(t *testing.T) {
		s := servertest.Start(t, servertest.Options{Dir: dir, HTTP: "127.0.0.1:0"})
		c := newClient(t, s.Addr())
		declareTopology(c)
		readViaAPI(t, s.HTTPAddr())
		checkQueuesWork(c, "after")
	})
}

// testQueues are the queues that the arbitrary messages pass through, with their arguments. They
// dead-letter to "dead", whose messages expire into "end".
var testQueues = map[string]map[string]any{ // read-only
	"classic":   {},
	"quorum":    {"x-queue-type": []any{"S", "quorum"}, "x-delivery-limit": []any{"I", 1}},
	"certain":   {"x-queue-type": []any{"S", "quorum"}, "x-dead-letter-strategy": []any{"S", "at-least-once"}, "x-overflow": []any{"S", "reject-publish"}},
	"priority":  {"x-max-priority": []any{"I", 3}},
	"once":      {"x-message-deduplication": []any{"t", true}, "x-deduplication-header": []any{"S", "h"}},
	"retried":   {"x-delayed-retry-min": []any{"I", 1}, "x-delivery-limit": []any{"I", 2}},
	"expiring":  {"x-message-ttl": []any{"I", 1}, "x-expire-anywhere": []any{"t", true}},
	"short":     {"x-max-length": []any{"I", 1}},
	"single":    {"x-single-active-consumer": []any{"t", true}},
	"dead":      {"x-message-ttl": []any{"I", 1}, "x-dead-letter-routing-key": []any{"S", "end"}},
	"end":       {"x-max-length": []any{"I", 50}},
	"traced":    {"x-max-length": []any{"I", 50}},
	"alternate": {"x-queue-mode": []any{"S", "lazy"}},
}

// stream is the name of a stream that also receives the messages.
const stream = "stream"

// testExchanges are the exchanges to publish to. Most are named after their type.
var testExchanges = []string{"", "direct", "topic", "headers", "x-consistent-hash", "by-property", "x-modulus-hash", "x-random", "x-recent-history", "x-message-deduplication", "x-delayed-message"} // read-only

// declareTopology declares the exchanges and queues, and binds the queues to every exchange.
func declareTopology(c *client) {
	c.t.Helper()
	for _, name := range slices.Sorted(maps.Keys(testQueues)) {
		arguments := map[string]any{"x-dead-letter-exchange": []any{"S", ""}, "x-dead-letter-routing-key": []any{"S", "dead"}}
		if name == "end" || name == "traced" {
			arguments = map[string]any{}
		}
		maps.Copy(arguments, testQueues[name])
		c.must(2, "queue.declare", map[string]any{"queue": name, "durable": true, "arguments": arguments})
	}
	c.must(2, "queue.declare", map[string]any{"queue": stream, "durable": true, "arguments": map[string]any{"x-queue-type": []any{"S", stream}}})
	for _, name := range testExchanges[1:] {
		kind := name
		arguments := map[string]any{"alternate-exchange": []any{"S", "amq.fanout"}}
		switch name {
		case "x-consistent-hash":
			arguments["hash-header"] = []any{"S", "h"}
		case "by-property":
			kind, arguments["hash-property"] = "x-consistent-hash", []any{"S", "message_id"}
		case "x-message-deduplication":
			arguments["x-cache-size"] = []any{"I", 5}
			arguments["x-cache-persistence"] = []any{"S", "disk"}
		case "x-delayed-message":
			arguments["x-delayed-type"] = []any{"S", "headers"}
		}
		c.must(2, "exchange.declare", map[string]any{"exchange": name, "type": kind, "durable": true, "arguments": arguments})
		for _, queue := range append(slices.Sorted(maps.Keys(testQueues)), stream) {
			if queue == "traced" || queue == "alternate" {
				continue
			}
			c.must(2, "queue.bind", map[string]any{"queue": queue, "exchange": name, "routing-key": "1",
				"arguments": map[string]any{"x-match": []any{"S", "any-with-x"}, "h": []any{"V", nil}, "x-h": []any{"I", 1}, "": []any{"S", ""}}})
		}
	}
	c.must(2, "queue.bind", map[string]any{"queue": "traced", "exchange": "amq.rabbitmq.trace", "routing-key": "#"})
	c.must(2, "queue.bind", map[string]any{"queue": "alternate", "exchange": "amq.fanout"})
}

// declareWithUnknownArguments creates queues, exchanges, bindings and consumers with arbitrary
// arguments that the broker stores but does not interpret.
func declareWithUnknownArguments(c *client, d generator) {
	c.t.Helper()
	for n := range 20 {
		name, odd := fmt.Sprint("odd ", n), map[string]any{"odd": d.value(0), "": d.value(0)}
		c.must(2, "queue.declare", map[string]any{"queue": name, "durable": true, "arguments": odd})
		c.must(2, "exchange.declare", map[string]any{"exchange": name, "type": "headers", "durable": true, "arguments": odd})
		c.must(2, "queue.bind", map[string]any{"queue": name, "exchange": name, "routing-key": "repeat:255:k", "arguments": odd})
		c.must(2, "basic.consume", map[string]any{"queue": name, "arguments": odd})
	}
}

// readViaAPI reads all objects, and the queued messages, through the management API.
func readViaAPI(t *testing.T, address string) {
	t.Helper()
	for _, path := range []string{"overview", "queues", "exchanges", "bindings", "consumers", "channels", "connections", "definitions"} {
		fetch(t, &httpStep{Method: http.MethodGet}, "http://"+address+"/api/"+path, nil)
	}
	for name := range testQueues {
		fetch(t, &httpStep{Method: http.MethodPost}, "http://"+address+"/api/queues/%2f/"+name+"/get", []byte(`{"count":50,"ackmode":"ack_requeue_true","encoding":"auto"}`))
	}
}

func fetch(t *testing.T, s *httpStep, url string, body []byte) {
	t.Helper()
	status, response, err := s.request(url, body)
	if err != nil || status != http.StatusOK || !json.Valid(response) {
		t.Errorf("%s: %d, %v: %s", url, status, err, truncate(string(response)))
	}
}

// checkQueuesWork reads the stream from its beginning up to a marker message, and then purges each
// queue and sends a marker through it.
func checkQueuesWork(c *client, marker string) {
	c.t.Helper()
	c.publish("", stream, nil, marker)
	c.must(2, "basic.qos", map[string]any{"prefetch-count": 10})
	c.must(2, "basic.consume", map[string]any{"queue": stream, "consumer-tag": "s", "arguments": map[string]any{"x-stream-offset": []any{"S", "first"}}})
	for body := ""; body != marker; {
		e, err := c.conn.next(wallTimeout)
		if err != nil || !e.is(2, "basic.deliver") {
			c.t.Fatalf("stream: %v, %v", e, err)
		}
		body = string(e.body)
		if err := c.conn.send(2, "basic.ack", map[string]any{"delivery-tag": e.args["delivery-tag"]}, nil); err != nil {
			c.t.Fatal(err)
		}
	}
	c.must(2, "basic.cancel", map[string]any{"consumer-tag": "s"})
	for _, queue := range slices.Sorted(maps.Keys(testQueues)) {
		c.must(2, "queue.purge", map[string]any{"queue": queue})
		c.publish("", queue, map[string]any{"delivery-mode": 2}, marker+queue)
		at := queue
		if queue == "expiring" || queue == "dead" {
			at = "end"
		}
		for end := time.Now().Add(wallTimeout); c.get(at, "basic.ack", false) != marker+queue; {
			if time.Now().After(end) {
				c.t.Fatalf("the marker did not pass through queue %s", queue)
			}
		}
	}
}
