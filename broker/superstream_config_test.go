package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

func settingKey(key, value string) topicconfig.Change {
	return topicconfig.Change{Edits: []topicconfig.Edit{{Key: key, Value: value}}}
}

func TestTopicConfigurationAppliesAtItsCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		declared := QueueDeclare{Queue: "s", Durable: true, Arguments: evidence("x-queue-type", "stream", "x-max-age", "1h")}
		r.must(r.c.declare(declared))
		expect := func(when string, want time.Duration) {
			if topic, _ := r.c.TopicSettings("s"); topic.Settings.MaxAge != want {
				t.Errorf("%s: the age limit is %v, want %v", when, topic.Settings.MaxAge, want)
			}
		}
		shorten := func() error { return r.c.ConfigureTopic("s", settingKey("retention.ms", "1000"), false) }
		decide := r.metaLog.startUndecided(errNotCommitted, shorten)
		expect("undecided", time.Hour)
		decide()
		r.must(r.c.ConfigureTopic("s", settingKey("flush.ms", "1"), false))
		expect("rolled back", time.Hour)
		r.must(shorten())
		expect("committed", time.Second)
		r.must(r.vhosts["/"].queues["s"].CheckEquivalent(true, false, declared.Arguments))
	})
}

// replicatingCluster gives streams a replica too.
type replicatingCluster struct{ *singleNodeCluster }

func (replicatingCluster) Place(q *meta.Queue, _ Placement, _ func() map[uint64]int) {
	q.Replicas = []meta.Replica{{}}
}

func TestNextLeaderNeedsTheTopicConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		r.Broker.opt.Cluster = replicatingCluster{r.singleNodeCluster}
		_, err := r.c.CreateTopic(NewTopic{Name: "t", Partitions: 1})
		r.must(err)
		r.must(r.c.ConfigureTopic("t", settingKey("retention.ms", "1000"), false))
		if synctest.Wait(); !r.placement.NeedsMetadata {
			t.Error("the leader is not asked to log its metadata index")
		}
	})
}
