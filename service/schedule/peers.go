package schedule

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/nodecall"
	"github.com/leveretmq/leveret/queue"
)

// PeerPath is the path at which a Manager serves the other nodes. The field names of the requests and responses in
// this file are part of the inter-node protocol.
const PeerPath = "/schedules"

const maxRequestBytes = 16 << 20

// request asks for the progress in some virtual hosts, unless Find is set.
type request struct {
	VHosts []string     `json:",omitempty"`
	Name   string       `json:",omitempty"` // of one schedule
	Find   *findRequest `json:",omitempty"`
}

// findRequest asks the node of a queue which runs are unfinished.
type findRequest struct {
	VHost, Queue string
	IDs          []string
}

type response struct {
	Progress   map[string][]Progress `json:",omitempty"` // has only the virtual hosts that the node runs
	Unfinished []string              `json:",omitempty"`
}

// ServeHTTP serves PeerPath. It must be reachable by cluster nodes only.
func (m *Manager) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	nodecall.HandleBody(maxRequestBytes, func(ctx context.Context, req request) (response, error) {
		res, err := m.serve(ctx, req)
		return res, nodecall.WithStatus(http.StatusServiceUnavailable, err)
	})(w, r)
}

func (m *Manager) serve(ctx context.Context, req request) (res response, err error) {
	if req.Find != nil {
		return m.findLocal(ctx, *req.Find)
	}
	res.Progress = map[string][]Progress{}
	for _, vhost := range req.VHosts {
		if l := m.leaderOf(vhost); l != nil && l.loaded.Load() {
			var all []Progress
			l.visit(req.Name, func(p Progress) { all = append(all, p) })
			res.Progress[vhost] = all
		}
	}
	return res, nil
}

// ask sends a request to a node, which may be this one.
func (m *Manager) ask(ctx context.Context, node string, req request) (res response, err error) {
	if node == m.b.NodeName() || m.peers == nil {
		return m.serve(ctx, req)
	} else if node == "" {
		return res, errors.New("it has no leader")
	}
	switch res, err = nodecall.Call[response](ctx, m.peers, http.MethodPost, node, PeerPath, req); {
	case nodecall.StatusOf(err) != 0:
		return res, fmt.Errorf("node %s: %w", node, err)
	case err != nil:
		return res, fmt.Errorf("node %s is unreachable", node)
	}
	return res, nil
}

// askLeaders returns response.Progress by node, for the leaders that respond.
func (m *Manager) askLeaders(ctx context.Context, vhosts []string, name string) map[string]map[string][]Progress {
	byNode := map[string][]string{}
	for _, vhost := range vhosts {
		if t, _ := m.b.StateQueues.Table(vhost, broker.ScheduleTable); t.Leader != "" {
			byNode[t.Leader] = append(byNode[t.Leader], vhost)
		}
	}
	var asking sync.WaitGroup
	var mu sync.Mutex // guards all
	all := map[string]map[string][]Progress{}
	for node, led := range byNode {
		asking.Go(func() {
			if res, err := m.ask(ctx, node, request{VHosts: led, Name: name}); err == nil {
				mu.Lock()
				defer mu.Unlock()
				all[node] = res.Progress
			}
		})
	}
	asking.Wait()
	return all
}

func (m *Manager) find(ctx context.Context, req findRequest) (response, error) {
	q, ok := m.b.Views.Queue(req.VHost, req.Queue)
	if !ok {
		return response{}, errors.New("it does not exist")
	}
	ctx, cancel := context.WithTimeout(ctx, stallTime/2)
	defer cancel()
	return m.ask(ctx, m.b.Nodes.LeaderOf(&q.Queue), request{Find: &req})
}

func (m *Manager) findLocal(ctx context.Context, req findRequest) (res response, err error) {
	s, err := m.openAsOwner(ctx, req.VHost, "") // the owner learns only of the schedule's own messages
	if err != nil {
		return res, err
	}
	defer s.Close()
	q, err := s.LocalQueue(req.Queue, broker.Read)
	if err != nil {
		return res, err
	}
	present, err := queue.Presences(ctx, q, req.IDs)
	for _, id := range req.IDs {
		if p := present[id]; p.Waiting || p.Running {
			res.Unfinished = append(res.Unfinished, id)
		}
	}
	return res, err
}
