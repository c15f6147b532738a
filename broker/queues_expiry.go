package broker

import (
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
)

// expiresArg is the only argument of a queue that can change, because an MQTT client chooses the
// expiry of its session again with each connection.
const expiresArg = "x-expires"

// expiresOf returns the x-expires of a queue's arguments, or 0 if there is none.
func expiresOf(args message.Table) time.Duration {
	v, _ := args.Get(expiresArg)
	n, _ := message.Int(v)
	return time.Duration(n) * time.Millisecond
}

// withExpires returns a copy of args with the given x-expires, or without one if d is 0.
func withExpires(args message.Table, d time.Duration) message.Table {
	args = withoutField(args, expiresArg)
	if d == 0 {
		return args
	}
	return append(args, message.Field{Name: expiresArg, Value: d.Milliseconds()})
}

// setQueueArguments replaces a queue's arguments by ones that differ only in x-expires. The running
// queue gets the new expiry at the commit, because a shorter one may delete it. mu must be held.
func (b *Broker) setQueueArguments(q *queueRef, table message.Table) ([]meta.Change, error) {
	def := *q.def
	def.Arguments = table
	args, err := argumentsOf(&def)
	if err != nil {
		return nil, err
	}
	q.SetArguments(args)
	b.onCommit(func() { b.afterUnlock = append(b.afterUnlock, func() { q.configure(q.applied) }) })
	return b.meta.SetQueueArguments(q.def, table), nil
}
