package migrate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/mgmt/api"
)

const (
	shovelPrefix = "migrate "
	idLength     = 8 // see rabbit.id
	maxNameBytes = 255
	consumerTag  = "leveret-migrate"
)

// digest returns a short hash of JSON values.
func digest(values ...any) [8]byte {
	raw, _ := json.Marshal(values) // they were decoded from JSON
	sum := sha256.Sum256(raw)
	return [8]byte(sum[:8])
}

// shovelName returns the name of a queue's shovel. A name that would be too long ends in a hash of the queue's name.
func shovelName(id, queue string) string {
	name := shovelPrefix + id + ": " + queue
	if len(name) <= maxNameBytes {
		return name
	}
	suffix := fmt.Sprintf(" %x", digest(queue))
	return string(message.TrimPartialRune([]byte(name[:maxNameBytes-len(suffix)]))) + suffix
}

// shovelValue returns the parameter of a queue's shovel. It declares nothing: the queue would get the wrong arguments,
// or come back after the operator has deleted it.
func shovelValue(q *queue, sourceURI string, prefetch int) table {
	// With a low priority, the consumers that are still on RabbitMQ get all messages that they have room for.
	arguments := table{"x-priority": -1}
	if q.isStream() {
		arguments = table{"x-stream-offset": "first"}
	}
	return table{
		"src-uri": sourceURI, "src-queue": q.Name, "src-predeclared": true,
		"src-consumer-name": consumerTag, "src-consumer-args": arguments,
		"dest-uri": "amqp://" + uriPath(q.VHost), "dest-queue": q.Name, "dest-predeclared": true, "dest-keep-route": true,
		"ack-mode": "on-confirm", "src-prefetch-count": prefetch,
	}
}

// prefetchFor returns the prefetch limit of each of n shovels. They share a budget, because RabbitMQ reads all
// prefetched messages into memory at the same time.
func prefetchFor(n int) int { return min(max(20_000/n, 50), 1000) }

// shovelParameter is the definition of a shovel that this command has created.
type shovelParameter struct {
	object
	Value table
}

func (p shovelParameter) queue() object {
	name, _ := p.Value["src-queue"].(string)
	return object{p.VHost, name}
}

func parameterPath(shovel object) string {
	return api.Path("parameters", "shovel", shovel.VHost, shovel.Name)
}

// shovelParameters lists the shovels of a migration, or of all migrations if id is empty.
func (l leveret) shovelParameters(ctx context.Context, id string) ([]shovelParameter, error) {
	var rows []struct {
		object
		Value json.RawMessage
	}
	err := l.get(ctx, "parameters/shovel", &rows)
	if api.HasStatus(err, http.StatusNotFound) {
		return nil, nil
	}
	var all []shovelParameter
	for _, row := range rows {
		p := shovelParameter{object: row.object}
		rest, _ := strings.CutPrefix(p.Name, shovelPrefix)
		if json.Unmarshal(row.Value, &p.Value) == nil &&
			p.Name == shovelName(cmp.Or(id, rest[:min(len(rest), idLength)]), p.queue().Name) {
			all = append(all, p)
		}
	}
	return all, err
}

func (l leveret) putShovel(ctx context.Context, p shovelParameter) error {
	if err := l.call(ctx, http.MethodPut, parameterPath(p.object), table{"value": p.Value}, nil); err != nil {
		return fmt.Errorf("cannot set the shovel of queue %v: %w", p.queue(), err)
	}
	return nil
}

func (l leveret) deleteShovels(ctx context.Context, all []shovelParameter) error {
	for _, p := range all {
		err := l.call(ctx, http.MethodDelete, parameterPath(p.object), nil, nil)
		if err != nil && !api.HasStatus(err, http.StatusNotFound) {
			return fmt.Errorf("cannot remove the shovel of queue %v: %w; run the command again", p.queue(), err)
		}
	}
	return nil
}

// shovelStatus is a row of /api/shovels.
type shovelStatus struct {
	object
	shovelRun
	Reason    string
	Forwarded int64
	Pending   int64
	// Unlike Forwarded, the counts of a stream survive restarts. Copied is nil if the shovel has no count.
	Copied  *int64 `json:"stream_copied"`
	Skipped int64  `json:"stream_skipped"`
	Next    int64  `json:"stream_next"`
}

// shovelRun changes whenever a shovel reconnects, moves to another node or changes its state.
type shovelRun struct {
	Node, Timestamp string
	State           string `json:"link_state"`
	Failures        int64
}

func (l leveret) shovelStatuses(ctx context.Context) (map[object]*shovelStatus, error) {
	var rows []*shovelStatus
	err := l.get(ctx, "shovels", &rows)
	all := make(map[object]*shovelStatus, len(rows))
	for _, s := range rows {
		all[s.object] = s
	}
	return all, err
}

// repairShovels gives the shovels that fail the source URI of this run, which may have a new password or address. It
// leaves the others alone, because the operator may have edited them.
func (m *migration) repairShovels(ctx context.Context, parameters []shovelParameter) error {
	statuses, err := m.leveret.shovelStatuses(ctx)
	if err != nil {
		return err
	}
	for _, p := range parameters {
		old, _ := p.Value["src-uri"].(string)
		uri, status := uriIn(*m.rabbit.amqp, p.VHost), statuses[p.object]
		i := slices.IndexFunc(m.queues, func(q *queue) bool { return q.object == p.queue() && q.skip == "" })
		if i < 0 || old == uri || status == nil || status.State != "failed" {
			continue
		}
		if u, _ := client.ParseURI(old, ""); m.queues[i].isStream() && u.Host != m.rabbit.amqp.Hostname() {
			m.out.warn("the shovel of stream %v keeps its old URI, because with another host name it would copy "+
				"the stream again", p.queue())
			continue
		}
		p.Value["src-uri"] = uri
		if err := m.leveret.putShovel(ctx, p); err != nil {
			return err
		}
		m.out.line("Gave the failing shovel of queue %v the address and login of this run.", p.queue())
	}
	return nil
}
