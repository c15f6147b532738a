package server

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// The first node of a cluster is ready to import its definitions before the others have joined, and
// would host every queue. So it postpones the queues and bindings. It cannot wait indefinitely
// before it serves clients: an ordered StatefulSet starts the next pod only when this one is ready.
const (
	// startupNodeWait is how long startup waits for the expected nodes. It covers nodes that start
	// together, whose clients then find all queues.
	startupNodeWait = 10 * time.Second
	// backgroundNodeWait is how long a node that serves clients waits for each further node.
	backgroundNodeWait = time.Minute
	nodeWaitInterval   = 50 * time.Millisecond
)

// importAtStartup is importDefinitions for a starting node. In a cluster that lacks some of its
// expected nodes, it may leave the queues and bindings to a background goroutine.
func (s *Server) importAtStartup(ctx context.Context) error {
	hint := s.opt.Cluster.Balancing.TargetClusterSize
	expected := hint
	if s.clusterNode != nil && hint == 0 && len(s.broker.Nodes()) < len(s.opt.Cluster.Seeds) {
		expected = len(s.opt.Cluster.Seeds)
	}
	if s.clusterNode == nil || s.runningNodes() >= expected {
		return s.importDefinitions(ctx)
	}
	sources, err := s.changedDefinitionSources(ctx)
	if err != nil || len(sources) == 0 {
		return err
	}
	staged := make([]broker.StagedImport, len(sources))
	for i, source := range sources {
		s.opt.Logger.Info("Applying definitions from " + source.name)
		if staged[i], err = s.broker.BeginImport(ctx, source.data); err != nil {
			return fmt.Errorf("definitions in %s: %w", source.name, err)
		}
	}
	if !slices.ContainsFunc(staged, broker.StagedImport.CreatesQueues) {
		return s.finishImports(ctx, sources, staged)
	}
	s.opt.Logger.Info("waiting for more cluster nodes before importing queues and bindings",
		"running", s.runningNodes(), "expected", expected)
	if s.awaitNodes(ctx, expected, startupNodeWait) || hint == 0 || ctx.Err() != nil {
		return s.finishImports(ctx, sources, staged)
	}
	s.opt.Logger.Warn("serving clients without the queues and bindings of the definitions until more cluster nodes are running",
		"running", s.runningNodes(), "target_cluster_size_hint", hint)
	s.wg.Go(func() { s.finishInBackground(sources, staged) }) // exits at shutdown at the latest
	return nil
}

// finishInBackground completes staged imports when the hinted number of nodes is running, or when no
// further node has started for backgroundNodeWait.
func (s *Server) finishInBackground(sources []definitionSource, staged []broker.StagedImport) {
	ctx, hint := s.backup.ctx, s.opt.Cluster.Balancing.TargetClusterSize
	complete := s.awaitNodes(ctx, hint, backgroundNodeWait)
	if ctx.Err() != nil {
		return
	}
	if !complete {
		s.opt.Logger.Warn("importing queues and bindings although cluster nodes are missing; start them, or lower cluster_formation.target_cluster_size_hint",
			"running", s.runningNodes(), "target_cluster_size_hint", hint)
	}
	if err := s.finishImports(ctx, sources, staged); err != nil && ctx.Err() == nil {
		s.opt.Logger.Error("cannot import the queues and bindings of the definitions; send SIGHUP to import them again", "err", err)
	}
}

// finishImports creates the queues and bindings of staged imports.
func (s *Server) finishImports(ctx context.Context, sources []definitionSource, staged []broker.StagedImport) error {
	for i, source := range sources {
		if err := staged[i].Finish(ctx); err != nil {
			return fmt.Errorf("definitions in %s: %w", source.name, err)
		}
		s.opt.Logger.Info("Successfully imported definitions from " + source.name)
	}
	return s.storeChecksum(ctx, sources)
}

// runningNodes counts this node and the members that it reaches.
func (s *Server) runningNodes() int { return len(s.broker.Nodes()) - s.broker.UnreachableNodes() }

// awaitNodes waits until count nodes are running. It returns false when ctx is cancelled, or when no
// further node has started for the time patience.
func (s *Server) awaitNodes(ctx context.Context, count int, patience time.Duration) bool {
	for most, deadline := 0, (time.Time{}); ; {
		switch running := s.runningNodes(); {
		case running >= count:
			return true
		case running > most:
			most, deadline = running, time.Now().Add(patience)
		case time.Now().After(deadline):
			return false
		}
		select {
		case <-time.After(nodeWaitInterval):
		case <-ctx.Done():
			return false
		}
	}
}
