package quorum_test

import (
	"fmt"
	"maps"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/internal/archivetest"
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

func (s *simulation) withArchive(args amqp091.Table) amqp091.Table {
	if s.objects != nil {
		maps.Copy(args, amqp091.Table{"x-archive": "cold", "x-local-max-length-bytes": 3000,
			"x-stream-max-segment-size-bytes": 2000})
	}
	return args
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
