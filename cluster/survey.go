package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cluster/quorum"
)

// surveyPath is the endpoint that reports which voters are in sync.
const surveyPath = "/in-sync"

// A voter that needs longer than inSyncTimeout to store the committed entries is not in sync. A
// node that needs longer than surveyTimeout to respond counts as down.
const (
	inSyncTimeout = 1500 * time.Millisecond
	surveyTimeout = 4 * time.Second
)

// surveyResponse is one node's part of a survey. Nodes exchange it as JSON.
type surveyResponse struct {
	Applied uint64                        // applied index in the metadata Raft log
	Queues  map[uint64]quorum.VoterStatus // the queues that the node leads, by ID
}

// Survey implements broker.Cluster.
func (n *Node) Survey(ctx context.Context) broker.Survey {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	status, others := n.group.Status(), n.peerList()
	// An element stays nil if its node does not respond. This node comes last.
	responses := make([]*surveyResponse, len(others)+1)
	var wg sync.WaitGroup
	for i, p := range others {
		wg.Go(func() { responses[i] = n.requestSurvey(ctx, p, status.Applied) })
	}
	responses[len(others)] = n.localSurvey(ctx, status.Applied)
	wg.Wait()

	s := broker.Survey{Queues: map[uint64]broker.VoterStatus{}}
	for _, a := range responses {
		if a == nil {
			continue
		}
		for id, v := range a.Queues {
			if v.Term > s.Queues[id].Term { // a deposed leader may not know it yet
				s.Queues[id] = broker.VoterStatus(v)
			}
		}
	}
	s.Metadata.Voters = nodesOf(status.Voters, n.broker.Nodes.List())
	if slices.Contains(status.Voters, n.ownRaftID()) {
		s.Metadata.InSync = []uint64{n.NodeID()}
	}
	for i, p := range others {
		if responses[i] != nil && responses[i].Applied >= status.Applied && slices.Contains(status.Voters, p.raftID()) {
			s.Metadata.InSync = append(s.Metadata.InSync, p.id)
		}
	}
	return s
}

// requestSurvey returns another node's response, or nil.
func (n *Node) requestSurvey(ctx context.Context, p *peer, applied uint64) *surveyResponse {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprint("http://node", surveyPath, "?applied=", applied), nil)
	if err != nil || n.isForgotten(p.id) {
		return nil
	}
	r.Host = p.name
	response, err := n.RoundTrip(r)
	if err != nil {
		return nil
	}
	defer response.Body.Close()
	resp := &surveyResponse{}
	if response.StatusCode != http.StatusOK || json.NewDecoder(response.Body).Decode(resp) != nil {
		return nil
	}
	return resp
}

func (n *Node) handleSurvey(w http.ResponseWriter, r *http.Request) {
	applied, err := strconv.ParseUint(r.URL.Query().Get("applied"), 10, 64)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	_ = json.NewEncoder(w).Encode(n.localSurvey(r.Context(), applied)) // The caller notices a truncated response.
}

// localSurvey returns this node's part of a survey. It waits up to inSyncTimeout for followers, and
// for this node to apply the metadata log up to applied.
func (n *Node) localSurvey(ctx context.Context, applied uint64) *surveyResponse {
	ctx, cancel := context.WithTimeout(ctx, inSyncTimeout)
	defer cancel()
	queues := n.replicas.VoterStatuses(ctx)
	for n.appliedIndex() < applied && ctx.Err() == nil {
		select {
		case <-time.After(inSyncTimeout / 30):
		case <-ctx.Done():
		}
	}
	return &surveyResponse{n.appliedIndex(), queues}
}
