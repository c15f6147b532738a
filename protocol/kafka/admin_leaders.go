package kafka

import (
	"time"

	"github.com/leveretmq/leveret/broker"
)

// A new partition has no leader until its replicas have elected one. Kafka names the leader when it creates a
// partition, so some clients fail if they see a new one without.

const (
	// firstElectionWait is how long after learning of a partition a node lets Metadata wait for its leader.
	firstElectionWait = 3 * time.Second
	// maxElectionWait limits the timeout of a request that creates partitions.
	maxElectionWait      = time.Minute
	electionPollInterval = 5 * time.Millisecond
)

var errNoLeaderYet = errorf(codeRequestTimedOut,
	"the partitions were created, but have no leaders yet; check that a majority of the nodes is running")

// electionDeadline returns until when a request that has created its partitions waits for their leaders.
func electionDeadline(timeoutMillis int32) time.Time {
	return time.Now().Add(min(max(time.Duration(timeoutMillis)*time.Millisecond, minAdminWait), maxElectionWait))
}

// awaitElections waits for the leaders of a topic's partitions from the number first on. A request calls it after
// it has created all its partitions, so that their elections overlap.
func (c *conn) awaitElections(topic string, first int, deadline time.Time) error {
	t, _ := c.session.Topic(topic) // another client may have deleted it
	for n, st := range t.Partitions {
		if n >= first && st != nil && !c.awaitElection(st, deadline) {
			return errNoLeaderYet
		}
	}
	return nil
}

// awaitFirstElections waits for the leaders of the partitions that any client has just created, on any node.
func (c *conn) awaitFirstElections(t broker.Topic) {
	now := time.Now()
	for _, st := range t.Partitions {
		if st != nil && now.Sub(st.KnownSince()) < firstElectionWait {
			c.awaitElection(st, st.KnownSince().Add(firstElectionWait))
		}
	}
}

// awaitElection returns false if a stream still exists and has no leader at the deadline.
func (c *conn) awaitElection(st *broker.Stream, deadline time.Time) bool {
	for !st.Nodes().HasLeader {
		if !time.Now().Before(deadline) {
			return false
		}
		select {
		case <-time.After(electionPollInterval):
		case <-st.Deleted():
			return true
		case <-c.ctx.Done():
			return false
		}
	}
	return true
}
