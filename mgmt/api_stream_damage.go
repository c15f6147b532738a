package mgmt

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/quote"
	"github.com/leveretmq/leveret/mgmt/diagnose"
	streams "github.com/leveretmq/leveret/stream"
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

func rangeList(ranges []streams.Range) list {
	rows := list{}
	for _, d := range ranges {
		rows = append(rows, object{{"first_offset", d.First}, {"end_offset", d.End}})
	}
	return rows
}

func (c *request) lostMessages() error {
	return c.withDamage(func(_ *broker.Stream, damage streams.Ranges) error { return c.respond(rangeList(damage)) })
}

// skipLostMessages refuses offsets that are not known to be lost, so that no decision covers later damage.
func (c *request) skipLostMessages() error {
	first, err1 := strconv.ParseUint(c.query.Get("first_offset"), 10, 64)
	end, err2 := strconv.ParseUint(c.query.Get("end_offset"), 10, 64)
	if err1 != nil || err2 != nil || end <= first {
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
		c.srv.opt.Logger.Warn("an operator lets consumers skip lost messages of a stream",
			"vhost", c.vhost(), "stream", c.vars["queue"], "first_offset", first, "end_offset", end)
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
