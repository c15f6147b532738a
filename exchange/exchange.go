package exchange

import (
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/internal/message"
)

// Dest is the destination of a binding: a queue, or an exchange if Exchange is true. The broker
// assigns the ID when the destination is declared.
type Dest struct {
	ID       uint64
	Exchange bool
}

// Binding connects an exchange to a destination. Two bindings are identical if all their fields are
// equal, so a queue can be bound with several keys, and with several argument tables for one key
// (spec: queue.bind). The order of the fields in Args does not matter, but the types of their
// values do.
type Binding struct {
	Dest Dest
	Key  string
	Args message.Table
}

// Message is the part of a message that routing depends on.
type Message struct {
	// Key is the routing key.
	Key []byte
	// Topic is nil, or an MQTT topic for which HasDottedLevel(Key, Topic) holds. A topic exchange then matches
	// by the levels of the topic; see topic_levels.go.
	Topic []byte
	// Headers is the encoded headers table without its length, as in message.PropertyView. The
	// first malformed field and all later ones are ignored.
	Headers []byte
	// Props is the whole encoded property list, as in wire.Header. Only
	// x-consistent-hash reads it.
	Props []byte
	// Forwarded is true if the node that routes the message is not the publisher's
	// node. x-local-random then chooses among all queues.
	Forwarded bool
	// Seed, unless it is 0, replaces the random number of x-random and x-local-random.
	Seed uint32
}

// Router holds the bindings of one exchange. It is immutable and safe for concurrent use.
type Router interface {
	// Bind returns a Router with the binding added, or an equivalent Router if the binding exists.
	Bind(Binding) Router
	// Unbind returns a Router with the binding removed, or an equivalent Router if there is no such
	// binding.
	Unbind(Binding) Router
	// Route appends the destinations of m to out, sorted by ID and without duplicates. It allocates
	// only if out is too small and, for some types, in the first call after Bind or Unbind.
	Route(m Message, out []Dest) []Dest
	// KeyOnly reports whether the result of Route depends only on the routing key, so that it can
	// be cached by key.
	KeyOnly() bool
	// PerKey reports whether a message with additional routing keys in its CC and BCC headers is
	// routed once for each key. If false, only the first key is used.
	PerKey() bool
}

// Options configures a Router.
type Options struct {
	// Arguments are the exchange's arguments. CheckDeclare must have accepted them.
	Arguments message.Table
	// Rand returns 64 random bits and must be safe for concurrent use. Only x-random and
	// x-local-random use it.
	Rand func() uint64
	// Local reports whether this node hosts a destination. Route calls it, for
	// x-local-random only. If it is nil, every destination is local.
	Local func(Dest) bool
	// StrictNumberTypes makes a headers exchange treat 1.0 and 1 as different values, like RabbitMQ
	// 3.13.
	StrictNumberTypes bool
}

// Exchange types from RabbitMQ's plugins that do more than route. The broker implements their other
// behaviour.
const (
	// DelayedMessage routes as the type in its argument x-delayed-type.
	DelayedMessage = "x-delayed-message"
	// RecentHistory routes as fanout.
	RecentHistory = "x-recent-history"
	// Deduplication routes as fanout.
	Deduplication = "x-message-deduplication"
)

// DelayedType returns the underlying routing type of a DelayedMessage exchange, given its
// arguments.
func DelayedType(args message.Table) string {
	v, _ := args.Get("x-delayed-type")
	kind, _ := v.(string)
	return kind
}

// Types lists all exchange types, sorted.
func Types() []string {
	return []string{"direct", "fanout", "headers", "topic", consistentHash, DelayedMessage, localRandomType,
		Deduplication, modulusHash, randomType, RecentHistory}
}

// IsKnownType reports whether kind is a supported exchange type.
func IsKnownType(kind string) bool { return slices.Contains(Types(), kind) }

// New returns a Router for an exchange of type kind, without bindings. It fails
// if the type is unknown.
func New(kind string, o Options) (Router, error) {
	switch kind {
	case "direct":
		return newDirect(), nil
	case "fanout":
		return fanout{}, nil
	case "topic":
		return newTopic(), nil
	case "headers":
		return newHeaders(o.StrictNumberTypes), nil
	case consistentHash:
		return newConsistent(o.Arguments), nil
	case modulusHash:
		return modulus{new(picker)}, nil
	case randomType:
		return random{new(picker), o.Rand, nil}, nil
	case localRandomType:
		return random{new(picker), o.Rand, o.Local}, nil
	case FederationUpstream:
		return newFederationUpstream(o.Arguments), nil
	case RecentHistory, Deduplication:
		return uncached{fanout{}}, nil
	case DelayedMessage:
		r, err := New(DelayedType(o.Arguments), o)
		return uncached{r}, err
	}
	return nil, fmt.Errorf("unknown exchange type '%s'", kind)
}

// uncached is a Router whose results must not be cached, because the exchange
// has to see each message.
type uncached struct{ Router }

func (u uncached) Bind(b Binding) Router   { return uncached{u.Router.Bind(b)} }
func (u uncached) Unbind(b Binding) Router { return uncached{u.Router.Unbind(b)} }
func (u uncached) KeyOnly() bool           { return false }
