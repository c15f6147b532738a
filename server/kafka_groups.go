package server

import (
	"cmp"
	"time"

	"github.com/leveretmq/leveret/protocol/kafka/group"
)

// defaultInitialRebalanceDelay is Kafka's default of group.initial.rebalance.delay.ms.
const defaultInitialRebalanceDelay = 3 * time.Second

// openGroups creates the coordinators of Kafka consumer groups. A node without Kafka listeners has them
// too, because it may lead a group stream, whose groups the management API then shows.
func (s *Server) openGroups() {
	delay := max(cmp.Or(s.opt.Kafka.InitialRebalanceDelay, defaultInitialRebalanceDelay), 0)
	s.groups = group.NewService(s.broker, group.Options{InitialDelay: delay, Logger: s.opt.Logger})
}

// groupMayRead implements broker.Options.GroupMayRead, which is set before s.groups exists.
func (s *Server) groupMayRead(vhost string, id uint64) bool {
	return s.groups.MayRead(s.backup.ctx, vhost, id)
}

func (s *Server) startGroups() {
	if len(s.opt.Kafka.Listeners) > 0 {
		s.wg.Go(func() { s.groups.Run(s.backup.ctx) }) // exits at shutdown
	}
}
