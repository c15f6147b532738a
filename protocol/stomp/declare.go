package stomp

import (
	"bytes"
	"crypto/md5"
	"encoding/binary"
	"maps"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// declaredQueues holds the /queue destinations that a connection has declared. As in RabbitMQ, only the headers of the
// first frame for a queue apply, so later frames need not repeat them.
type declaredQueues struct {
	byName  map[string]*declaredQueue
	pruneAt int // the size at which deleted queues are forgotten
}

type declaredQueue struct {
	request broker.QueueDeclare
	checked uint64 // Session.QueueDeletions when the queue was last known to exist
	deleted bool   // the server has cancelled a subscription to it, which happens before the deletion is complete
}

// lineBreaks are removed from the name of a queue when it is declared, but not when it is used.
const lineBreaks = "\r\n"

// ensureQueue declares the queue of a /queue destination, unless the connection has done so and it still exists.
func (c *conn) ensureQueue(name []byte, f *wire.Frame) (err error) {
	known, deletions := c.declared.byName[string(name)], c.session.QueueDeletions()
	if known != nil && !known.deleted && (known.checked == deletions || c.queueExists(known.request.Queue)) {
		known.checked = deletions
		return nil
	}
	if bytes.ContainsAny(name, lineBreaks) {
		return refuse("Invalid destination", "The name of a queue may not contain a line break\n")
	}
	q := &declaredQueue{checked: deletions}
	if known != nil && string(f.Command) == "SEND" {
		q.request = known.request
	} else if q.request, err = queueRequest(toQueue, string(name), f); err != nil {
		return err
	}
	if _, err := c.declare(q.request); err != nil {
		return err
	}
	d := &c.declared
	if d.byName == nil {
		d.byName = map[string]*declaredQueue{}
	}
	if len(d.byName) >= max(d.pruneAt, 64) {
		maps.DeleteFunc(d.byName, func(name string, _ *declaredQueue) bool { return !c.queueExists(name) })
		d.pruneAt = 2 * len(d.byName)
	}
	d.byName[q.request.Queue] = q
	return nil
}

func (c *conn) queueExists(name string) bool {
	_, ok := c.session.QueueRefByName(name)
	return ok
}

// declare declares a queue and returns its name.
func (c *conn) declare(request broker.QueueDeclare) (string, error) {
	var name string
	err := c.awaitRequest(&request, func(done func(error)) {
		c.session.DeclareQueue(&request, func(info broker.QueueInfo, err error) {
			name = info.Name
			done(err)
		})
	})
	if err != nil {
		return "", err
	}
	return name, nil
}

func (c *conn) deleteQueue(name string) error {
	request := &broker.QueueDelete{Queue: name}
	return c.awaitRequest(request, func(done func(error)) {
		c.session.DeleteQueue(request, func(_ int, err error) { done(err) })
	})
}

// queueArguments are the headers that become queue arguments. The value is true for a number.
var queueArguments = map[string]bool{
	"x-dead-letter-exchange": false, "x-dead-letter-routing-key": false, "x-max-age": false, "x-queue-type": false,
	"x-expires": true, "x-max-length": true, "x-max-length-bytes": true, "x-max-priority": true, "x-message-ttl": true,
	"x-stream-max-segment-size-bytes": true, "x-stream-filter-size-bytes": true,
}

// queueRequest returns the declaration that the headers of a frame ask for, with RabbitMQ's defaults for the kind of
// destination.
func queueRequest(kind destinationKind, name string, f *wire.Frame) (r broker.QueueDeclare, err error) {
	r.Queue, r.Durable = name, kind == toQueue
	for _, h := range f.Headers {
		header, ok := string(h.Name), true
		switch isNumber, isArgument := queueArguments[header]; {
		case header == "durable" || header == "persistent":
			if r.Durable, ok = parseBool(h.Value); !ok {
				return r, errBadValue(header, h.Value, "true or false")
			}
		case isNumber:
			n, ok := wire.ParseInt(h.Value)
			if !ok {
				return r, errBadValue(header, h.Value, "a number")
			}
			r.Arguments = append(r.Arguments, message.Field{Name: header, Value: n})
		case isArgument:
			r.Arguments = append(r.Arguments, message.Field{Name: header, Value: strings.Trim(string(h.Value), " ")})
		}
	}
	r.AutoDelete = flag(f, "auto-delete", kind != toQueue || !r.Durable)
	r.Exclusive = flag(f, "exclusive", kind == toExchange || kind == toQueue && !r.Durable)
	return r, nil
}

// flag returns the value of a boolean header, or otherwise if the frame has no such header.
func flag(f *wire.Frame, name string, otherwise bool) bool {
	text, _ := f.Lookup(name)
	if value, ok := parseBool(text); ok {
		return value
	}
	return otherwise
}

// isDurable reports whether SUBSCRIBE or UNSUBSCRIBE refers to a durable subscription.
func isDurable(f *wire.Frame) bool { return flag(f, "durable", false) || flag(f, "persistent", false) }

// subscriptionQueue returns the name of the queue for a subscription to a topic or an exchange. That of a durable
// subscription is RabbitMQ's, so that its client finds the queue again after a migration.
func subscriptionQueue(key []byte, f *wire.Frame) (string, error) {
	const prefix = "stomp-subscription"
	if name, ok := f.Lookup("x-queue-name"); len(name) > maxNameBytes {
		return "", errLongValue("x-queue-name")
	} else if strings.ContainsAny(name, lineBreaks) {
		return "", refuse("Invalid header", "The value of 'x-queue-name' may not contain a line break\n")
	} else if ok {
		return name, nil
	}
	if !isDurable(f) {
		return randomName(prefix), nil
	}
	// RabbitMQ hashes the tuple {Key, ID} in Erlang's external term format.
	const termVersion, smallTuple, emptyList, byteList = 131, 104, 106, 107
	id, _ := f.Get(wire.ID)
	term := []byte{termVersion, smallTuple, 2}
	for _, s := range [][]byte{key, id} {
		if len(s) == 0 {
			term = append(term, emptyList)
		} else {
			term = append(binary.BigEndian.AppendUint16(append(term, byteList), uint16(len(s))), s...)
		}
	}
	return guidName(prefix, md5.Sum(term)), nil
}
