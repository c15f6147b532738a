package ctl

import (
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// TestClusterCommands checks the cluster commands against the responses of a standalone RabbitMQ
// 3.10.8 node. TestReplay covers further responses.
func TestClusterCommands(t *testing.T) {
	cli := startNode(t)
	needsStop := "Error: this command requires the 'rabbit' app to be stopped on the target node. Stop it with 'rabbitmqctl stop_app'.\nArguments given:\n\t"
	needsStart := "Error: this command requires the 'rabbit' app to be running on the target node. Start it with 'rabbitmqctl start_app'.\nArguments given:\n\t"
	needsDown := "Error: this command requires the target node to be stopped.\nArguments given:\n\t"
	cli.expect(t, []toolCase{
		{"rabbitmqctl join_cluster rabbit@other", "", needsStop + "join_cluster rabbit@other\n", 64},
		{"rabbitmqctl update_cluster_nodes rabbit@other", "", needsStop, 64},
		{"rabbitmqctl change_cluster_node_type ram", "", needsStop, 64},
		{"rabbitmqctl change_cluster_node_type tape", "", "Error (argument validation): Bad argument: The node type must be either disc or ram.\n", 65},
		{"rabbitmqctl force_boot", "", needsStop, 64},
		{"rabbitmqctl rename_cluster_node rabbit@host rabbit@new", "", needsDown, 64},
		{"rabbitmqctl forget_cluster_node rabbit@other --offline", "", needsDown, 64},
		{"rabbitmqctl forget_cluster_node rabbit@host", "Removing node rabbit@host from the cluster\n", "Error:\nError: rabbit@host is the only node", 69},
		{"rabbitmqctl await_online_nodes two", "", "Error (argument validation): Bad argument: Argument must be a positive integer\n", 65},
		{"rabbitmqctl -q await_online_nodes 2", "", "Error:\nError: 2 nodes will not join rabbit@host's cluster", 70},
		{"rabbitmqctl -q stop_app", "", "", 0},
		{"rabbitmqctl join_cluster rabbit@host", "Clustering node rabbit@host with rabbit@host\n", "Error:\nError: cannot cluster node with itself: rabbit@host", 70},
		{"rabbitmqctl -q join_cluster --ram rabbit@other", "", "Error:\na cluster node needs a shared secret", 69},
		{"rabbitmqctl change_cluster_node_type ram", "Turning rabbit@host into a ram node\n", "Error:\n{:not_clustered, 'Non-clustered nodes can only be disc nodes.'}", 69},
		{"rabbitmqctl change_cluster_node_type disc", "Turning rabbit@host into a disc node\nNode type is already disc\n", "", 0},
		{"rabbitmqctl forget_cluster_node rabbit@other", "Removing", "Error:\n{:not_a_cluster_node, 'The node selected is not in the cluster.'}", 69},
		{"rabbitmqctl force_boot", "", "", 0},
		{"rabbitmqctl await_online_nodes 1", "", needsStart, 64},
		{"rabbitmqctl suspend_listeners", "Will suspend", needsStart, 64},
		{"rabbitmq-upgrade drain", "Will put", needsStart, 64},
		{"rabbitmq-upgrade await_online_quorum_plus_one", "", needsStart, 64},
	})
	cli.node.Stop()
	cli.expect(t, []toolCase{
		{"rabbitmqctl -q force_boot", "", "", 0},
		{"rabbitmqctl -q rename_cluster_node rabbit@host rabbit@new", "", "", 0},
		{"rabbitmqctl -q rename_cluster_node rabbit@host", "", "Error (argument validation): not enough arguments.\n", 64},
		{"rabbitmqctl -q join_cluster rabbit@other", "", "Error: unable to perform an operation on node ", 69},
	})
}

// TestJoinUnreachableNode checks that the error explains how to give a port. Nodes connect to port
// 25672 unless the node name includes another, which is easy to forget.
func TestJoinUnreachableNode(t *testing.T) {
	cli := startNode(t, "cluster.secret = s\ndistribution.listener.port_range.min = "+testkit.ReservePort(t))
	cli.expect(t, []toolCase{
		{"rabbitmqctl -q add_vhost own", "", "", 0}, // the imported definitions alone would not prevent a join
		{"rabbitmqctl -q stop_app", "", "", 0},
		{"rabbitmqctl -q join_cluster rabbit@127.0.0.1:1", "", "Error:\nthe node has data of its own, which joining would discard; to join, run reset first", 69},
		{"rabbitmqctl -q reset", "", "", 0},
		{"rabbitmqctl -q join_cluster rabbit@127.0.0.1:1", "", "Error:\nconnect to the node at 127.0.0.1:1: dial tcp 127.0.0.1:1: connect: connection refused; check that the node is running and has the same Erlang cookie or cluster.secret; if it uses another inter-node port, run join_cluster NODE:PORT", 69},
	})
}
