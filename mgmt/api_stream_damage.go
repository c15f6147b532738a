package mgmt

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/quote"
	streams "github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/mgmt/diagnose"
)

// withDamage calls use with the stream of the request, and the offsets at which its consumers wait.
func (c *request) withDamage(use func(*broker.Stream, streams.Ranges) error) error {
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	st, err := s.Stream(c.vars["queue"], broker.Read)
	if err != nil {
		return fromAMQPError(err)
	}
	damage, err := st.Damage()
	if err != nil {
		return unavailable("no_leader")
	}
	return use(st, damage)
}

func offsetRangeOf(r *streams.Range) api.OffsetRange {
	return api.OffsetRange{FirstOffset: r.First, EndOffset: r.End}
}

func rangeList(ranges []streams.Range) any { return tree(mapped(ranges, offsetRangeOf)) }

func (c *request) lostMessages() (all []api.OffsetRange, err error) {
	err = c.withDamage(func(_ *broker.Stream, damage streams.Ranges) error {
		all = mapped(damage, offsetRangeOf)
		return nil
	})
	return all, err
}

// skipLostMessages refuses offsets that are not known to be lost, so that no decision covers later damage.
func (c *request) skipLostMessages(in *api.SkipQuery) error {
	first, end := valueOr(in.FirstOffset, math.MaxUint64), in.EndOffset
	if end <= first {
		return badRequest("first_offset and end_offset must be offsets, and first_offset must be the lower one")
	}
	return c.withDamage(func(st *broker.Stream, damage streams.Ranges) error {
		d := streams.Range{First: first, End: end}
		if other := (streams.Ranges{d}).Without(damage...); len(other) > 0 {
			return &apiError{http.StatusConflict, "conflict", fmt.Sprintf("no consumer has to wait at offset %d; "+
				"list the lost messages again", other[0].First)}
		}
		if err := st.AcceptDamage(c.r.Context(), d); err != nil {
			return unavailable(err.Error())
		}
		c.audit(broker.MessagesSkipped, c.vars["queue"], int(end-first), "first_offset", first, "end_offset", end)
		return c.respondNoContent()
	})
}

func damageFindings(all []broker.DamagedStream) (found []diagnose.Finding) {
	for _, s := range all {
		found = append(found, diagnose.New("stream_messages_lost", "vhost", s.VHost, "stream", s.Stream,
			"first_offset", s.Damage[0].First, "last_offset", s.Damage[0].End-1,
			"ranges", json.RawMessage(appendJSON(nil, rangeList(s.Damage))),
			"command", "leveret streams skip_lost_messages --vhost "+quote.Shell(s.VHost)+" "+quote.Operand(s.Stream)))
	}
	return found
}
