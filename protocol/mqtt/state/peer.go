package state

import (
	"context"
	"net/http"
	"sync"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/nodecall"
	"github.com/leveretmq/leveret/protocol/mqtt/record"
)

// PeerPath is the inter-node endpoint at which a Store answers the calls of other nodes.
const PeerPath = "/mqtt/state"

// maxRequestBytes is more than a batch of calls can take. One call can have all items of a record.
const maxRequestBytes = 4 * record.MaxItemBytes

// call is a request to the leader of a table. Making it twice does no harm. With no field set, it asks for the
// table's Usage. The JSON forms of the types in this file are part of the inter-node protocol.
type call struct {
	Search *searchCall `json:",omitempty"`
	// Further has more filters for Search, as long as its page has room.
	Further   []string       `json:",omitempty"`
	Record    *record.Call   `json:",omitempty"`
	Heartbeat *heartbeatCall `json:",omitempty"`
}

type heartbeatCall struct {
	Owner record.Owner
	List  bool `json:",omitempty"`
}

type searchCall struct {
	Filter, After string
	Limit         int
	Truncate      int // the bytes to return of each payload; negative means all
	Bytes         int `json:",omitempty"`
}

type answer struct {
	Messages []Message `json:",omitempty"`
	More     bool      `json:",omitempty"`
	Further  []Page    `json:",omitempty"` // for the first of call.Further
	Usage    Usage     `json:",omitzero"`

	Sessions    Usage               `json:",omitzero"`
	Record      record.Answer       `json:",omitzero"`
	Digest      uint64              `json:",omitempty"`
	Connections []record.Connection `json:",omitempty"`
}

type request struct {
	Table tableID
	Calls []*call
}

// ask sends calls to the leader of a table, and returns the answers to one or more of the first. Without calls,
// it only waits until the leader has loaded its index. A table that does not exist gives zero answers.
func (st *Store) ask(ctx context.Context, id tableID, calls []*call) ([]answer, error) {
	t, ok := st.b.StateQueues.Table(id.VHost, id.Kind)
	switch {
	case !ok:
		return make([]answer, len(calls)), nil
	case t.Local != nil:
		return st.askLocal(ctx, t, calls)
	case t.Leader == "" || st.opt.Peers == nil:
		return nil, ErrUnavailable
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() { // a leader that is partitioned never answers
		for clocks.Sleep(retryInterval, ctx.Done()) {
			if now, _ := st.b.StateQueues.Table(id.VHost, id.Kind); now.Leader != t.Leader {
				cancel()
			}
		}
	})
	return st.askNode(ctx, t.Leader, request{id, calls})
}

func (st *Store) askLocal(ctx context.Context, t broker.Table, calls []*call) ([]answer, error) {
	l := st.leaderOf(t)
	if l == nil {
		return nil, ErrClosed
	}
	return l.serve(ctx, calls)
}

func (st *Store) askNode(ctx context.Context, node string, req request) ([]answer, error) {
	answers, err := nodecall.Call[[]answer](ctx, st.opt.Peers, http.MethodPost, node, PeerPath, req)
	if err != nil || len(answers) > len(req.Calls) || len(answers) == 0 && len(req.Calls) > 0 {
		return nil, ErrUnavailable
	}
	return answers, nil
}

// ServeHTTP answers the calls of another node.
func (st *Store) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	nodecall.HandleBody(maxRequestBytes, func(ctx context.Context, req request) ([]answer, error) {
		answers, err := []answer(nil), ErrUnavailable
		if t, _ := st.b.StateQueues.Table(req.Table.VHost, req.Table.Kind); t.Local != nil {
			answers, err = st.askLocal(ctx, t, req.Calls)
		}
		return answers, nodecall.WithStatus(http.StatusServiceUnavailable, err)
	})(w, r)
}
