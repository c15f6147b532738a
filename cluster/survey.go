package cluster

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cluster/quorum"
	"github.com/leveretmq/leveret/internal/clocks"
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
	path := fmt.Sprint(surveyPath, "?applied=", status.Applied)
	var wg sync.WaitGroup
	for i, p := range others {
		if !n.isForgotten(p.id) {
			wg.Go(func() {
				if got, err := askPeer[surveyResponse](ctx, n, p.name, path); err == nil {
					responses[i] = &got
				}
			})
		}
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

func (n *Node) handleSurvey(r *http.Request) (*surveyResponse, error) {
	applied, err := queryNumber(r, "applied")
	if err != nil {
		return nil, err
	}
	return n.localSurvey(r.Context(), applied), nil
}

// localSurvey returns this node's part of a survey. It waits up to inSyncTimeout for followers, and
// for this node to apply the metadata log up to applied.
func (n *Node) localSurvey(ctx context.Context, applied uint64) *surveyResponse {
	ctx, cancel := context.WithTimeout(ctx, inSyncTimeout)
	defer cancel()
	queues := n.replicas.VoterStatuses(ctx)
	for n.appliedIndex() < applied && ctx.Err() == nil {
		clocks.Sleep(inSyncTimeout/30, ctx.Done())
	}
	return &surveyResponse{n.appliedIndex(), queues}
}
