package quorum_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/internal/testkit/archivetest"
)

// TestArchivedStreams is TestStreams with an archive and little local retention. No reader of fullStream
// may ever skip.
func TestArchivedStreams(t *testing.T) {
	runSeeds(t, func(seed uint64) *simulation {
		s := newStreamSimulation(seed)
		s.objects = archivetest.New()
		return s
	})
}

func (s *simulation) archiveOptions() archive.Options {
	if s.objects == nil {
		return archive.Options{}
	}
	return archive.Options{Stores: map[string]archive.ObjectStore{"cold": s.objects}}
}

func (s *simulation) putArchivePolicy() {
	if s.objects != nil {
		s.putPolicy("archive", "^("+strings.Join(s.queues.all, "|")+")$",
			`{"archive":"cold","local-max-length-bytes":3000}`)
	}
}

// suspended reports a node that has taken its own objects for those of a copy. Only a node that has lost
// data may do so.
func (s *simulation) suspended() string {
	for _, p := range s.running() {
		if !s.lostData && p.broker.Archives.Node().Stats().ReadOnly {
			return "it is read-only on " + p.name
		}
	}
	return ""
}

// failObjectStore makes the store misbehave while the leaders change.
func (s *simulation) failObjectStore(m *machine) {
	fault := pick(s, []archivetest.Fault{archivetest.Down, archivetest.Hang, archivetest.LoseAnswer,
		archivetest.FlipBit})
	s.fault(fmt.Sprint("the object store has fault ", fault), time.Second+s.upTo(8*time.Second), func(on bool) {
		if s.objects.SetFault(archivetest.None); on {
			s.objects.SetFault(fault)
		}
	})
	s.transferLeaderships(m)
}
