package meta

import (
	"encoding/json"
	"strings"

	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// Flags is a set of marks in a stored queue or policy. Each says that the writer has known and validated a group of
// settings. The encoder derives them from the settings.
type Flags uint8

// The groups of settings that have a flag.
const (
	WorkFlag       Flags = 1 << iota // see queue.IsWorkKey; stored as the version workFormat
	CompactionFlag                   // stream-compaction is true
	DedupFlag                        // an ordinary policy has deduplication-header or cache-ttl
)

func flagIf(on bool, f Flags) Flags {
	if on {
		return f
	}
	return 0
}

// Flags returns the flags that the queue's arguments need.
func (q *Queue) Flags() (f Flags) {
	for _, a := range q.Arguments {
		key, isSetting := strings.CutPrefix(a.Name, "x-")
		f |= flagIf(isSetting && queue.IsWorkKey(key), WorkFlag)
	}
	compacts, _ := q.Arguments.Get("x-" + queue.CompactionKey)
	return f | flagIf(compacts == true, CompactionFlag)
}

// vouchedFlags returns the flags that a stored queue need not have: the configuration of a Kafka topic sets compaction.
func (q *Queue) vouchedFlags() Flags {
	_, isTopic := q.Arguments.Get(topicconfig.Argument)
	return flagIf(isTopic, CompactionFlag)
}

// Flags returns the flags that the policy's keys need.
func (p *Policy) Flags() (f Flags) {
	var values map[string]any
	_ = json.Unmarshal(p.Definition, &values) // anything but an object has no keys
	for key := range values {
		f |= flagIf(queue.IsWorkKey(key), WorkFlag) |
			flagIf(!p.Operator && (key == queue.DedupHeaderKey || key == queue.DedupTTLKey), DedupFlag)
	}
	return f | flagIf(values[queue.CompactionKey] == true, CompactionFlag)
}
