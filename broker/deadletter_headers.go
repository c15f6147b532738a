package broker

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/message"
)

// death describes one dead-lettering of a message, as recorded in the x-death header.
type death struct {
	queue, reason, exchange string
	at                      message.Timestamp
	key                     *string    // x-dead-letter-routing-key
	keys                    []string   // routing keys of the dead letter
	hidden                  hiddenData // the message's hidden data, which apply updates for the dead letter
	rules                   deathRules
}

// apply turns a message's properties into those of its dead letter, and returns the dead letter's
// routing keys.
func (d *death) apply(p *message.Properties, route []byte) (keys []string) {
	if d.hidden.flags&flagUntrustedDeaths != 0 {
		p.Headers = slices.DeleteFunc(slices.Clone(p.Headers), func(f message.Field) bool {
			return isDeathHeader(f.Name)
		})
	}
	from, key := message.SplitRoute(route)
	keys = []string{string(key)}
	if cc, ok := p.Headers.Get("CC"); ok && d.hidden.flags&flagIgnoreCC == 0 {
		list, _ := cc.(message.Array)
		for _, v := range list {
			if k, ok := v.(string); ok {
				keys = append(keys, k)
			}
		}
	}
	d.record(p, string(from), keys)
	d.hidden.flags &^= flagUntrustedDeaths
	if d.key != nil {
		if d.hidden.keys, d.hidden.flags = nil, flagIgnoreCC; !d.rules.keepsCC {
			p.Headers = withoutField(p.Headers, "CC")
		}
		keys = []string{*d.key}
	}
	p.Flags = p.Flags&^message.FlagExpiration | message.FlagHeaders
	p.Expiration = ""
	return keys
}

// record puts this death at the front of x-death. As in RabbitMQ, an existing entry with the same
// queue and reason moves to the front, and its count is incremented.
func (d *death) record(p *message.Properties, from string, keys []string) {
	old, hasDeaths := p.Headers.Get("x-death")
	list, _ := old.(message.Array)
	list = mergeLegacyDeaths(list)
	entry := d.newEntry(p, from, keys)
	rest := make(message.Array, 0, len(list)+1)
	for _, v := range list {
		t, _ := v.(message.Table)
		q, _ := t.Get("queue")
		reason, _ := t.Get("reason")
		if q == d.queue && reason == d.reason {
			entry = incrementCount(t)
			continue
		}
		rest = append(rest, v)
	}
	h := append(withoutField(p.Headers, "x-death"),
		message.Field{Name: "x-death", Value: append(message.Array{entry}, rest...)})
	if !hasDeaths {
		// Overwrite any values that the publisher has set.
		names := [3]string{"x-first-death-reason", "x-first-death-queue", "x-first-death-exchange"}
		h = d.setDeathHeaders(h, names, from)
	}
	if d.rules.lastDeathHeaders {
		h = d.setDeathHeaders(h, [3]string{"x-last-death-reason", "x-last-death-queue", "x-last-death-exchange"}, from)
	}
	p.Headers = h
}

// setDeathHeaders sets the reason, queue and exchange of the death under the given names. It
// modifies t in place.
func (d *death) setDeathHeaders(t message.Table, names [3]string, from string) message.Table {
	return setStringField(setStringField(setStringField(t, names[0], d.reason), names[1], d.queue), names[2], from)
}

// setStringField sets a string field. It modifies t in place.
func setStringField(t message.Table, name, value string) message.Table {
	for i := range t {
		if t[i].Name == name {
			t[i].Value = value
			return t
		}
	}
	return append(t, message.Field{Name: name, Value: value})
}

// isDeathHeader reports whether a header is one that dead-lettering adds.
func isDeathHeader(header string) bool {
	return header == "x-death" || strings.HasPrefix(header, "x-first-death-") ||
		strings.HasPrefix(header, "x-last-death-")
}

func (d *death) newEntry(p *message.Properties, from string, keys []string) message.Table {
	routed := make(message.Array, len(keys))
	for i, k := range keys {
		routed[i] = k
	}
	t := message.Table{{Name: "count", Value: int64(1)}, {Name: "reason", Value: d.reason},
		{Name: "queue", Value: d.queue},
		{Name: "time", Value: d.at}, {Name: "exchange", Value: from}, {Name: "routing-keys", Value: routed}}
	if p.Has(message.FlagExpiration) {
		t = append(t, message.Field{Name: "original-expiration", Value: p.Expiration})
	}
	return t
}

// incrementCount returns a copy of an x-death entry with its count incremented. A missing count
// becomes 1.
func incrementCount(t message.Table) message.Table {
	out := slices.Clone(t)
	for i := range out {
		if out[i].Name == "count" {
			if n, ok := message.Int(out[i].Value); ok {
				out[i].Value = n + 1
			}
			return out
		}
	}
	return append(out, message.Field{Name: "count", Value: int64(1)})
}

// mergeLegacyDeaths merges the x-death entries that have the same queue and reason, if any entry
// lacks a count. The number of merged entries becomes the missing count. RabbitMQ before 3.5 wrote
// one entry for each death, and some applications still do.
func mergeLegacyDeaths(list message.Array) message.Array {
	if len(list) < 2 || !slices.ContainsFunc(list, lacksCount) {
		return list
	}
	type cause struct{ queue, reason string }
	counts := map[cause]int64{}
	causeOf := func(v any) (c cause, ok bool) {
		t, _ := v.(message.Table)
		queue, ok1 := stringField(t, "queue")
		reason, ok2 := stringField(t, "reason")
		return cause{queue, reason}, ok1 && ok2
	}
	var out message.Array
	for _, v := range list {
		c, ok := causeOf(v)
		if counts[c]++; !ok || counts[c] == 1 {
			out = append(out, v)
		}
	}
	for i, v := range out {
		if c, ok := causeOf(v); ok && lacksCount(v) {
			out[i] = append(slices.Clone(v.(message.Table)), message.Field{Name: "count", Value: counts[c]})
		}
	}
	return out
}

// lacksCount reports whether an x-death entry has no count.
func lacksCount(v any) bool {
	t, ok := v.(message.Table)
	_, has := t.Get("count")
	return ok && !has
}
