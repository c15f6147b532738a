package cluster

import (
	"cmp"
	"fmt"

	"github.com/leveretmq/leveret/test/harness/kafkaload"
)

// beginKafka creates a replicated topic and starts its clients, which run until the test ends. -omit can
// leave the topic out.
func (f *faultRun) beginKafka(seeds []string) {
	o := kafkaload.Options{Topic: "kafka.orders", Partitions: 3, MaxBytes: 16 << 20, Rate: cmp.Or(f.rate, 5000)}
	if f.omits(o.Topic) {
		return
	}
	l := kafkaload.NewLoad(f.t, o, seeds...)
	l.Start()
	f.topics = append(f.topics, l)
	f.awaitTopics()
}

// awaitTopics waits until each partition has three replicas, and the Kafka clients make progress.
func (f *faultRun) awaitTopics() {
	for _, l := range f.topics {
		for i := range l.Partitions {
			partition := fmt.Sprint(l.Topic, "-", i)
			f.await("the replicas of "+partition+" agree", func() error { return f.checkReplicas(partition, 3) })
		}
		l.AwaitProgress()
	}
}

// checkpointTopics must precede the backups of all nodes. The caller calls stop before it restores the nodes,
// and resume once they have started.
func (f *faultRun) checkpointTopics() (stop, resume func()) {
	var checkpoints []kafkaload.Checkpoint
	for _, l := range f.topics {
		checkpoints = append(checkpoints, l.Verify())
	}
	stop = func() {
		for _, l := range f.topics {
			l.Stop()
		}
	}
	return stop, func() {
		for i, l := range f.topics {
			l.Rewind(checkpoints[i])
			l.Start()
		}
	}
}
