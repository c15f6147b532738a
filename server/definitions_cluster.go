package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// The first node of a cluster is ready to import its definitions before the others have joined, and
// would host every queue. So it waits for them, and imports nothing meanwhile: with users and
// exchanges but no queues, any node would confirm publishes and drop them as unroutable. The wait
// is limited, because an ordered StatefulSet starts the next pod only when this one is ready.
const (
	seedWait         = 10 * time.Second // for each further seed
	hintedNodeWait   = 30 * time.Second // for each further node, if the size of the cluster is configured
	nodeWaitInterval = 50 * time.Millisecond
)

// importAtStartup is importDefinitions for a starting node, which may first wait for other nodes.
func (s *Server) importAtStartup(ctx context.Context) error {
	sources, err := s.changedDefinitionSources(ctx)
	if err == nil && s.clusterNode != nil {
		err = s.awaitNodesForImport(ctx, sources)
	}
	if err != nil {
		return err
	}
	return s.importSources(ctx, sources)
}

// awaitNodesForImport waits until the expected nodes of a new cluster are running, or no further node
// has started for a while. It does not wait if the sources define no queue.
func (s *Server) awaitNodesForImport(ctx context.Context, sources []definitionSource) error {
	expected, patience := s.opt.Cluster.Balancing.TargetClusterSize, hintedNodeWait
	if expected == 0 {
		expected, patience = len(s.opt.Cluster.Seeds), seedWait
	}
	// A cluster that has a virtual host is not new, or another node has stopped waiting.
	mustWait := func() bool { return s.runningNodes() < expected && len(s.broker.VHosts.List()) == 0 }
	if !mustWait() || !slices.ContainsFunc(sources, definitionSource.hasQueues) {
		return nil
	}
	s.opt.Logger.Info("not accepting clients yet: waiting for more cluster nodes before importing definitions",
		"running", s.runningNodes(), "expected", expected)
	defer s.opt.Cluster.Waiting("")
	s.opt.Cluster.Waiting(fmt.Sprintf("%d cluster nodes to run, so that it can spread the queues of its definitions", expected))
	for most, deadline := 0, (time.Time{}); mustWait(); {
		if running := s.runningNodes(); running > most {
			most, deadline = running, time.Now().Add(patience)
		} else if time.Now().After(deadline) {
			s.opt.Logger.Warn("importing definitions although cluster nodes are missing; only the running nodes will host the queues",
				"running", running, "expected", expected)
			break
		}
		select {
		case <-time.After(nodeWaitInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// importWhenSupported imports one source. A member that has just joined counts as outdated until it
// has connected to this node, so that error is retried for a while.
func (s *Server) importWhenSupported(ctx context.Context, source definitionSource) error {
	for deadline := time.Now().Add(seedWait); ; {
		_, err := s.broker.Import(ctx, source.data)
		if _, outdated := errors.AsType[*broker.OutdatedNodesError](err); !outdated || time.Now().After(deadline) {
			return err
		}
		select {
		case <-time.After(10 * nodeWaitInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// hasQueues reports whether the source defines a queue. The import reports malformed sources.
func (d definitionSource) hasQueues() bool {
	var sections struct{ Queues []struct{} }
	return json.Unmarshal(d.data, &sections) == nil && len(sections.Queues) > 0
}

// runningNodes counts this node and the members that it reaches.
func (s *Server) runningNodes() int { return len(s.broker.Nodes.List()) - s.broker.Nodes.Unreachable() }
