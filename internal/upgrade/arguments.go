package upgrade

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// A build stores the arguments and policy keys that it does not know, with any value, and ignores them. Later builds
// have ignored them too, unless the definition had the flag for them; see meta.Flags. A valid one now takes effect,
// unless it can remove, refuse or copy messages. The others are removed.

// The tables have policy keys, and are read-only.
var (
	// riskyWorkKeys includes history-stream, because its author's permission for that stream was never checked.
	riskyWorkKeys  = []string{"cancel-by-publish", "group-max-length", "history-stream"}
	compactionKeys = []string{queue.CompactionKey, queue.CompactionDirtyPercentKey, queue.CompactionMaxLagKey,
		queue.CompactionMinLagKey, queue.TombstoneRetentionKey}
	// vouchedKeys are the arguments that every build has checked, or whose values a flag vouches for.
	// The list is final.
	vouchedKeys = strings.Fields(`expires message-ttl dead-letter-exchange dead-letter-routing-key dead-letter-strategy
		max-length max-length-bytes max-in-memory-length max-in-memory-bytes max-priority overflow queue-mode queue-version
		single-active-consumer queue-type quorum-initial-group-size max-age stream-max-segment-size-bytes
		initial-cluster-size queue-leader-locator queue-master-locator delivery-limit consumer-timeout expire-anywhere
		consumer-timeout-action delayed-retry-type delayed-retry-min delayed-retry-max delayed-retry-multiplier
		delayed-retry-jitter message-deduplication cache-size cache-ttl deduplication-header schedule-header max-in-flight
		delivery-rate delivery-rate-period delivery-burst group-by group-mode group-max-in-flight group-rate
		group-rate-period group-burst group-max-length id-by cancel-by-publish history-stream`)
	// lateKeys are all other arguments, including each new one. A stored queue can have them with any value.
	lateKeys = findLateKeys()
)

func findLateKeys() (keys []string) {
	for _, a := range queue.DeclareArguments() {
		if key := strings.TrimPrefix(a.Name, "x-"); !slices.Contains(vouchedKeys, key) {
			keys = append(keys, key)
		}
	}
	return keys
}

const segmentAgeKey = "stream-max-segment-age"

// removedArgument lists the names of the arguments that a queue has lost, so that a redeclaration may still have them.
const removedArgument = "x-removed-by-upgrade"

func migrateArguments(p *pass, old *meta.Queue) {
	if q, removed := Queue(old); q != old {
		p.put(q, "upgraded a queue whose arguments had no effect; the valid ones now apply, except those removed",
			"vhost", q.VHost, "queue", q.Name, "removed", strings.Join(removed, ","))
	}
}

// Queue returns a queue whose arguments are all valid and in effect, which is old unless it needs a change.
func Queue(old *meta.Queue) (q *meta.Queue, removed []string) {
	var unchecked []string
	for _, f := range old.Arguments {
		key, isSetting := strings.CutPrefix(f.Name, "x-")
		isIgnored := old.Unflagged&meta.WorkFlag != 0 && queue.IsWorkKey(key)
		switch {
		case !isSetting:
		case isIgnored && slices.Contains(riskyWorkKeys, key),
			old.Unflagged&meta.CompactionFlag != 0 && slices.Contains(compactionKeys, key):
			removed = append(removed, f.Name)
		case isIgnored || slices.Contains(lateKeys, key):
			unchecked = append(unchecked, f.Name)
		}
	}
	if removed = append(removed, invalid(old.Arguments, unchecked)...); removed == nil && old.Unflagged == 0 {
		return old, nil
	}
	q = new(*old)
	q.Arguments, q.Unflagged = remove(old.Arguments, removed), 0
	return q, removed
}

// invalid returns the names of the arguments that cannot be kept. One may require or exclude another.
func invalid(args message.Table, names []string) []string {
	if names == nil {
		return nil
	}
	kept := slices.DeleteFunc(slices.Clone(args), func(f message.Field) bool {
		return f.Name != "x-queue-type" && f.Name != "x-expire-anywhere"
	})
	for before := -1; before != len(names); {
		before = len(names)
		names = slices.DeleteFunc(names, func(name string) bool {
			value, _ := args.Get(name)
			with := append(kept, message.Field{Name: name, Value: value})
			_, err := queue.ParseArguments("", "", with)
			if err == nil {
				kept = with
			}
			return err == nil
		})
	}
	return names
}

// remove returns args without the named ones, which it adds to removedArgument.
func remove(args message.Table, names []string) message.Table {
	if len(names) == 0 {
		return args
	}
	all := slices.Clone(removedNames(args))
	for _, name := range names {
		all = append(all, name)
	}
	note := message.Field{Name: removedArgument, Value: all}
	return append(without(args, append(slices.Clip(all), removedArgument)), note)
}

func removedNames(args message.Table) message.Array {
	value, _ := args.Get(removedArgument)
	names, _ := value.(message.Array)
	return names
}

func without(args message.Table, names message.Array) message.Table {
	return slices.DeleteFunc(slices.Clone(args), func(f message.Field) bool {
		return slices.Contains(names, any(f.Name))
	})
}

// Redeclared returns the arguments of a redeclaration as they must be compared with those of the stored queue.
func Redeclared(stored, declared message.Table) message.Table {
	names := removedNames(stored)
	if names == nil {
		return declared
	}
	return without(declared, slices.DeleteFunc(slices.Clone(names), func(name any) bool {
		text, _ := name.(string)
		_, isSetAgain := stored.Get(text) // by the configuration of a Kafka topic
		return isSetAgain
	}))
}

// ImportedArguments returns the arguments with which a queue in a definitions file is validated and created. stored is
// the queue of that name, or nil.
func ImportedArguments(stored *meta.Queue, args message.Table) message.Table {
	tolerated := []string{segmentAgeKey} // no build has refused a file for an invalid value of these
	if stored != nil {
		args, tolerated = Redeclared(stored.Arguments, args), lateKeys
	}
	var given []string
	for _, f := range args {
		if key, isSetting := strings.CutPrefix(f.Name, "x-"); isSetting && slices.Contains(tolerated, key) {
			given = append(given, f.Name)
		}
	}
	return remove(args, invalid(args, given))
}
