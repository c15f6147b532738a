package queue

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue/selector"
)

const (
	dedupHeader   = "x-deduplication-header" // the default key header, and the argument that overrides it
	dedupProperty = "message-id"
)

// maxKeyLen is the length of the longest key that is stored verbatim. Longer keys are hashed.
const maxKeyLen = 64

// dedupName returns Deduplication.Header for a setting. Only a header that has the property's name keeps a prefix.
func dedupName(setting string) string {
	name := selector.HeaderName(setting)
	if name == dedupProperty && name != strings.TrimSpace(setting) {
		return "header:" + name
	}
	return name
}

// key returns the deduplication key in a message's properties, or "" if there is none. A message
// without a key is never a duplicate.
func (d *Deduplication) key(props []byte) string {
	v, err := message.ScanProperties(props)
	if err != nil {
		return ""
	}
	if d.Header == dedupProperty {
		if v.Flags&message.FlagMessageID == 0 || len(v.MessageID) == 0 {
			return ""
		}
		return d.storedKey(v.MessageID)
	}
	name := strings.TrimPrefix(d.Header, "header:")
	if name == "" {
		name = dedupHeader
	}
	key := ""
	// The error can be ignored: unreadable headers simply yield no key.
	_ = message.ScanTable(v.Headers, func(header []byte, typ byte, value []byte) bool {
		if string(header) == name && typ != 'V' {
			var buf [maxKeyLen]byte
			key = d.storedKey(append(append(buf[:0], typ), value...))
		}
		return key == ""
	})
	return key
}

// newDedupKey gives a transient message a key of its own, so that it never replaces a persistent one. Even if q stores
// it safely, its dead letter is transient.
func (q *Queue) newDedupKey(key string, m *Message) dedupKey {
	k := dedupKey{Value: key, Republished: m.Republished || q.isReturningDeadLetter(m.Props)}
	if !m.Persistent {
		sum := sha256.Sum256([]byte(key)) // a prefix alone could collide with another message-id
		k.Value, k.Other = "~"+string(sum[:]), key
	}
	return k
}

// isReturningDeadLetter reports whether a message was dead-lettered from q, whose window may still have its key.
// A shovel or an application that sends it back must not lose it as a duplicate of itself.
func (q *Queue) isReturningDeadLetter(props []byte) bool {
	return q.state.dedup != nil && q.state.dedup.hasWindow() && q.hasDeadLettered(props)
}

// hasDeadLettered reports whether a message's x-death header names q.
func (q *Queue) hasDeadLettered(props []byte) bool {
	if !bytes.Contains(props, []byte("x-death")) {
		return false
	}
	p, _ := message.ParseProperties(props) // unreadable properties have no header
	deaths, _ := p.Headers.Get("x-death")
	list, _ := deaths.(message.Array)
	return slices.ContainsFunc(list, func(death any) bool {
		t, _ := death.(message.Table)
		name, _ := t.Get("queue")
		return name == q.opt.Name
	})
}

// storedKey returns the form in which a key is compared and logged.
func (d *Deduplication) storedKey(key []byte) string {
	if d.scope == 0 {
		return shortenKey(key)
	}
	scoped := binary.LittleEndian.AppendUint32(append(make([]byte, 0, maxKeyLen), '@'), d.scope)
	return shortenKey(append(scoped, key...))
}

func shortenKey(key []byte) string {
	if len(key) <= maxKeyLen {
		return string(key)
	}
	sum := sha256.Sum256(key)
	return "#" + string(sum[:])
}

// handleDuplicate accounts for a duplicate publish. The duplicate must not be confirmed until the
// original message is durable.
func (q *Queue) handleDuplicate(w *workspace) {
	q.counters.Deduplicated++
	if e := q.state.index.entry(w.fx.Seq); e != nil && inLog(e.loc) {
		w.minConfirmPos = max(w.minConfirmPos, e.loc)
	}
}
