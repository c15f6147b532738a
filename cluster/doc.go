// Package cluster makes a broker a member of a cluster. Its [Node] assembles the packages below it,
// implements broker.Cluster and broker.MetadataLog, and handles membership: joining, leaving, and
// recovery after data loss.
//
//	transport  the inter-node port, authenticated sessions, frames and HTTP between nodes
//	bootstrap  decides which node starts a new cluster, and which cluster a node joins
//	gossip     failure detection and the current addresses of nodes
//	metalog    the metadata Raft group and its write lock
//	remote     lets the clients of one node use the queues of another
//	quorum     replicated queues, each with its own Raft group
//
// # Startup
//
// Package server calls these in order:
//
//	n, err := cluster.Open(cluster.Options{...}) // opens the inter-node port
//	err = n.Discover(ctx)                        // finds a cluster, or decides to bootstrap one
//	b, err := broker.Open(broker.Options{Cluster: n, MetadataLog: n, ...})
//	owner := n.LogOwner(b)                       // replays the message log as it is opened
//	err = n.RestoreReplicas(ctx, log)            // checks for data loss and restores the replicas
//	n.Start()                                    // starts the replicas
//	err = n.Join(ctx, b)                         // joins the metadata group and catches up
//	err = n.AwaitRedundancy(ctx)                 // waits until the cluster tolerates a failure
//
// # Identifiers of a node
//
//	name             the configured name, such as rabbit@host1; a replacement node may reuse it
//	node ID          assigned at joining and never reused; the node that bootstraps gets 0
//	incarnation      identifies one process; it increases at every start
//	storage epoch    0 until the node loses data, then the incarnation that detected the loss
//	Raft ID          identifies the node in the metadata Raft group; see raftID
//	disk generation  increases as the node writes; a decrease reveals a restored disk
//
// # Frames and HTTP endpoints
//
// Besides those of its subpackages, a node sends these frames. Numbers are varints, and strings follow their length.
//
//   - 48, the sender's alarms. Body: 1 byte: 1 disk, 2 memory.
//   - 49, the sender's disk generation. Body: 8 bytes, big-endian.
//   - 60: asks for the clients that count against a limit. Body: the clock of the sender's ticket,
//     virtual host, user.
//   - 61: response to 60. Body: that clock, connections of the virtual host, connections of the user,
//     channels of the user.
//
// The inter-node port serves these paths:
//
//   - /founding: seed nodes agree on which of them bootstraps the cluster.
//   - /join, /leave: a node joins or leaves the cluster.
//   - /age, /renew: a starting node asks whether its data is stale, and announces that it resynchronizes.
//   - /replicas: requests about a replicated queue, including snapshot transfers.
//   - /management/: an HTTP API request that another node forwards.
//   - /management/stream-reports: a JSON list for the leader of streams: the VHost, Name and ID of each, the number
//     of stream protocol Consumers on the sending node, and the messages Delivered since the last report.
//   - /recovery: the state that a node found on its disk, after a restore or force_boot.
//   - /meet: the members of a restored cluster exchange their addresses.
//   - /copies: the queues that a restored node has found, as a JSON list of quorum.Copy.
//   - /copies/verify: the quorum.Condition of one of those copies.
//   - /redundancy: what must still happen before any one node may be lost, as a JSON string.
//   - /losses: the queues that have their only copy on the calling node.
//   - /in-sync: the voters that are in sync, for the checks before a node stops.
//   - /backup: upgrades to the connection of a cluster backup; see package backup.
//   - /stream-readers: whether a stream protocol or Kafka client of the node, or a group that it
//     coordinates, may be reading the stream id, as a JSON boolean.
//   - /rebalance: GET returns whether a node is ready for leader rebalancing, and POST has a queue's
//     leader take one step. Both use JSON.
//   - /room: a JSON object that says whether the node can take the replicas of existing queues. It is not
//     called in a MixedCluster.
//   - /mqtt/takeover: asks a node to close its MQTT connections with certain client IDs. Each request
//     has 33 bytes, and each response 9; protocol/mqtt/takeover/peers.go has their fields. Status 404 means that
//     the node has no MQTT connections.
//   - /mqtt/state: a JSON list of Calls for the leader of an MQTT table, each a Search (with a page
//     size in Bytes), an EndWill, or empty for the table's size. The response answers one or more
//     of the first calls. Status 503 means that the node is not the leader.
//
// A standalone or stopped node responds to /join with 409 and a reason, or with 503 while it becomes the first node
// of a cluster; the caller then repeats the request. To resume a snapshot transfer, a node repeats POST /replicas
// with the headers Leveret-Have-Length and Leveret-Have-Sha256 for the bytes that it has. Status 206 continues those
// bytes, and 200 replaces them.
//
// # Files
//
//	node.go          Node, its options, startup and shutdown
//	stored_state.go  what a node stores about its own membership
//	port.go          the inter-node port of a process; standby.go responds on it without a Node
//	target.go        connecting to a node that an operator has named
//	peers.go         the other nodes, their sessions and incoming frames
//	peer_http.go     HTTP between nodes, also for other packages; JSON calls use internal/nodecall
//	join.go          joining a cluster; offline.go joins and leaves for a stopped node
//	forget.go        removing a node; losses.go lists the queues that this deletes
//	rename.go        starting under a new node name
//	data_loss.go     detecting a stale or corrupt disk, and resynchronizing
//	force_boot.go    force_boot; recovery.go handles a restore of all nodes from backups
//	metadata.go      connects the broker to package metalog; metadata_pause.go pauses it for a backup
//	restored_*.go    the identity of a restored cluster, and the copies from which its queues continue
//	raft_members.go  keeps the metadata Raft group in line with the cluster's members
//	replicas.go      connects the broker to package quorum
//	placement.go     places a new queue, and reconcile.go moves replicas later; balance.Wanted chooses the nodes
//	target_size.go   continuous membership reconciliation
//	rebalance.go     spreads queue leaders, with package balance
//	usage.go         counts the clients of other nodes, for cluster-wide limits
//	convert.go       turns a running queue into a replicated one
//	replicator.go    gives existing queues their default replicas, a few at a time
//	move.go          drives the moves of queues between nodes
//	transfer.go      resumable downloads for replicas that catch up
//	redundancy.go    delays startup until the cluster tolerates the loss of a node
//	survey.go        checks whether stopping this node would cost a quorum
//	down.go          deletes the transient queues of nodes that are down
//	alarms.go        shares resource alarms; maintenance.go shares maintenance mode
//	protocol.go      protocol versions during a rolling upgrade
//
// # Lock order
//
// Broker.mu is acquired before Node.mu, because the broker calls [Node.Remote] with its mutex held.
package cluster
