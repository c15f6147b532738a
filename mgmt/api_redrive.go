package mgmt

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/history"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

// redrive starts a job that moves messages out of a queue, by default back to the queue that
// dead-lettered them.
func (c *request) redrive() error {
	b, err := c.readObject()
	if err != nil {
		return err
	}
	o, err := redriveOptions(b, c.broker().Now())
	if err != nil {
		return err
	}
	if o.Seen = c.seen; o.Seen.IsSet && !o.Discard {
		return badField(seenParameter, `requires "to": "nowhere"`)
	}
	s, err := c.openSession()
	if err != nil {
		return err
	}
	id, err := s.Redrive(c.vars["queue"], o)
	if err != nil {
		s.Close()
		return fromAMQPError(err)
	}
	c.writeJSON(http.StatusAccepted, appendJSON(nil, object{{"id", id}}))
	return nil
}

func redriveOptions(b jsonBody, now time.Time) (o broker.RedriveOptions, err error) {
	if err := parseRedriveTarget(b["to"], &o); err != nil {
		return o, err
	}
	headers, text := map[string]string{}, ""
	if raw, ok := b["filter"]; ok {
		f, err := parseObject(raw)
		if err != nil {
			return o, badRequest("filter must be an object")
		}
		if text, err = f.getString("text"); err != nil {
			return o, err
		}
		if o.State, err = parseRedriveState(f); err != nil {
			return o, err
		}
		if o.Seqs, err = parseSeqs(f["seq"]); err != nil {
			return o, err
		}
		if o.Replay, err = parseReplayFilter(f, now); err != nil {
			return o, err
		}
		table, err := f.getTable("headers")
		if err != nil {
			return o, err
		}
		for _, h := range table {
			if s, ok := h.Value.(string); ok {
				headers[h.Name] = s
			} else {
				headers[h.Name] = string(message.AppendJSON(nil, h.Value))
			}
		}
	}
	o.Match = messageFilter(headers, text)
	for name, to := range map[string]*int{"limit": &o.Limit, "rate": &o.Rate} {
		if _, ok := b[name]; !ok {
			continue
		}
		n, err := b.getInt(name)
		if err != nil || n < 1 || n > math.MaxInt32 {
			return o, badRequest(name + " must be a positive integer")
		}
		*to = int(n)
	}
	replay := false
	if err := b.getBools(map[string]*bool{"dry_run": &o.DryRun, "copy": &o.Copy, "replay": &replay}); err != nil {
		return o, err
	}
	if replay && o.Replay == nil {
		o.Replay = &history.Filter{}
	}
	if o.Replay != nil && o.Discard {
		return o, badField("to", "must be a queue or an exchange for a replay, not nowhere")
	}
	if o.Copy && o.Discard {
		return o, badField("copy", "requires a queue or exchange as the target, not nowhere")
	}
	return o, nil
}

func parseRedriveState(filter jsonBody) (string, error) {
	name, err := filter.getString("state")
	switch state := parseState(name); state {
	case "", queue.StateReady, queue.StateDelayed, queue.StateParked:
		return state, err
	}
	return "", badField("filter.state", "must be ready, delayed or parked")
}

// maxRedriveSeqs limits how many messages a request can select by sequence number.
const maxRedriveSeqs = 10_000

// parseSeqs parses a list of sequence numbers, and sorts and deduplicates it. If raw is nil it
// returns nil, which selects all messages.
func parseSeqs(raw json.RawMessage) (seqs []uint64, err error) {
	if raw == nil {
		return nil, nil
	}
	if json.Unmarshal(raw, &seqs) != nil || slices.Contains(seqs, 0) || len(seqs) > maxRedriveSeqs {
		return nil, badField("filter.seq",
			fmt.Sprintf("must be a list of at most %d positive integers", maxRedriveSeqs))
	}
	slices.Sort(seqs)
	return slices.Compact(seqs), nil
}

// parseRedriveTarget parses the member "to": "queue", "exchange", "nowhere", or an object with a
// queue, or with an exchange and a routing key.
func parseRedriveTarget(raw json.RawMessage, o *broker.RedriveOptions) error {
	var word string
	var target struct {
		Queue      *string `json:"queue"`
		Exchange   *string `json:"exchange"`
		RoutingKey *string `json:"routing_key"`
	}
	switch {
	case raw == nil:
	case json.Unmarshal(raw, &word) == nil && (word == "queue" || word == "exchange" || word == "nowhere"):
		o.ToExchange, o.Discard = word == "exchange", word == "nowhere"
	case json.Unmarshal(raw, &target) == nil && target.Exchange != nil && target.Queue == nil:
		if len(*target.Exchange) > maxNameBytes || target.RoutingKey != nil && len(*target.RoutingKey) > maxNameBytes {
			return badRequest("to: the exchange name or routing key is longer than 255 bytes")
		}
		if *target.Exchange == defaultExchange {
			*target.Exchange = ""
		}
		o.Exchange, o.RoutingKey = target.Exchange, target.RoutingKey
	case json.Unmarshal(raw, &target) == nil && target.Queue != nil && target.Exchange == nil &&
		target.RoutingKey == nil:
		o.Queue = target.Queue
	default:
		return badRequest(`to must be "queue", "exchange", "nowhere", or an object with exchange and routing_key, ` +
			`or with only queue`)
	}
	return nil
}

// redrives lists the redrive jobs of a queue.
func (c *request) redrives() error {
	if err := c.checkQueueAccess(broker.Read); err != nil {
		return err
	}
	all := []object{}
	for _, j := range c.broker().Redrives.List(c.vhost(), c.vars["queue"]) {
		all = append(all, redriveJobObject(&j))
	}
	return c.respond(all)
}

// getRedrive responds with the progress of a job.
func (c *request) getRedrive() error {
	if err := c.checkQueueAccess(broker.Read); err != nil {
		return err
	}
	for _, j := range c.broker().Redrives.List(c.vhost(), c.vars["queue"]) {
		if strconv.FormatUint(j.ID, 10) == c.vars["job"] {
			return c.respond(redriveJobObject(&j))
		}
	}
	return jobNotFound()
}

// cancelRedrive cancels a job.
func (c *request) cancelRedrive() error {
	if err := c.checkQueueAccess(broker.Read); err != nil {
		return err
	}
	id, err := strconv.ParseUint(c.vars["job"], 10, 64)
	if err != nil || !c.broker().Redrives.Cancel(c.vhost(), c.vars["queue"], id) {
		return jobNotFound()
	}
	return c.respondNoContent()
}

func jobNotFound() error {
	return notFoundBecause("redrive job not found; only recent jobs are kept, and only until the node stops")
}

func redriveJobObject(j *broker.RedriveJob) object {
	targets := []object{}
	for _, t := range j.Targets {
		targets = append(targets, object{{"vhost", j.VHost}, {"queue", t.Queue}, {"messages", t.Messages}})
	}
	return object{
		{"id", j.ID}, {"vhost", j.VHost}, {"queue", j.Queue}, {"state", j.State}, {"reason", j.Reason}, {"dry_run", j.DryRun},
		{"scanned", j.Scanned}, {"moved", j.Moved}, {"unroutable", j.Unroutable}, {"refused", j.Refused}, {"missed", j.Missed},
		{"started_at", unixMillisOrNull(j.Started)}, {"ended_at", unixMillisOrNull(j.Ended)},
		{"targets", targets}, {"others", j.Others},
	}
}

// checkQueueAccess checks that the queue in the path exists and that the user has the given
// permission on it.
func (c *request) checkQueueAccess(r broker.Access) error {
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	_, err = s.Queue(c.vars["queue"], r)
	return fromAMQPError(err)
}
