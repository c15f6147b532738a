package api

// MoveRequest is the request of POST queues/{vhost}/{queue}/move.
type MoveRequest struct {
	Node string `json:"node"`
}

// Move is the response of GET queues/{vhost}/{queue}/move.
type Move struct {
	Node           *string `json:"node"`
	MovingTo       *string `json:"moving_to" doc:"Null unless the queue is moving."`
	Phase          *string `json:"phase"`
	Messages       *int    `json:"messages" doc:"Null while the node that hosts the queue is down."`
	MessagesCopied *int    `json:"messages_copied" doc:"Null while the target node is down."`
}

// StreamReplica is a row of GET queues/{vhost}/{queue}/replicas.
type StreamReplica struct {
	Role       string  `json:"role" doc:"writer for the leader, and otherwise replica."`
	Node       string  `json:"node"`
	Membership *string `json:"membership" doc:"voter or promotable. Null if the stream has no leader."`
	ReplicaStatus
}

// ReplicaStatus is null in all members if the node has not responded, or has not created the replica yet.
type ReplicaStatus struct {
	Epoch           *uint64 `json:"epoch" doc:"The Raft term of the leader."`
	Offset          *int64  `json:"offset" doc:"Of the last message; -1 if there is none."`
	CommittedOffset *int64  `json:"committed_offset"`
	FirstOffset     *int64  `json:"first_offset"`
	Readers         *int    `json:"readers"`
	Segments        *int    `json:"segments"`
}

// RestartRequest is the request of POST queues/{vhost}/{queue}/replicas/restart.
type RestartRequest struct {
	Node string `json:"node,omitzero" empty:"ok" doc:"The next leader. By default, any follower."`
}

// Restarted is the response to a RestartRequest.
type Restarted struct {
	Leader string `json:"leader"`
}

// StateQueue is a row of GET state-queues: a hidden queue in which the cluster replicates its own state.
type StateQueue struct {
	VHost   string   `json:"vhost"`
	Name    string   `json:"name"`
	Type    string   `json:"type"`
	Leader  string   `json:"leader"`
	Members []string `json:"members"`
	Online  []string `json:"online"`
}

// Health is the response of a check that has passed.
type Health struct {
	Status string `json:"status"`
}

// ZoneQuery is the request of GET zones/{zone}/quorum-critical.
type ZoneQuery struct {
	Tag string `query:"tag" empty:"ok" doc:"The node tag that has the zone. By default, the placement tag."`
}

// ZoneCheck is the response to a ZoneQuery, also with status 503.
type ZoneCheck struct {
	Status       string        `json:"status"`
	Reason       string        `json:"reason,omitzero"`
	Tag          string        `json:"tag"`
	Nodes        []string      `json:"nodes"`
	Metadata     bool          `json:"metadata" doc:"The metadata store would lose its quorum."`
	Queues       []HealthQueue `json:"queues" doc:"The queues that would lose their quorum."`
	Unreplicated []HealthQueue `json:"unreplicated" doc:"The queues that exist only in the zone."`
}

// HealthQueue is a queue in a health check, in RabbitMQ's form.
type HealthQueue struct {
	Name         string `json:"name"`
	ReadableName string `json:"readable_name"`
	VHost        string `json:"virtual_host"`
	Type         string `json:"type"`
}

// ReplicaMoves is the response of POST replicas/spread/{vhost}/{queue}, with the move that has started.
type ReplicaMoves struct {
	Moves []ReplicaMove `json:"moves"`
}

// SpreadPlan is the response of GET replicas/spread.
type SpreadPlan struct {
	ReplicaMoves
	Moving bool `json:"moving" doc:"A replica is being copied or removed."`
}

// ReplicaMove moves a replica from one node to another.
type ReplicaMove struct {
	VHost string `json:"vhost"`
	Queue string `json:"queue"`
	From  string `json:"from"`
	To    string `json:"to"`
}
