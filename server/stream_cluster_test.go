package server_test

import (
	"cmp"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
	"github.com/leveretmq/leveret/server"
)

// TestStreamMetadataNamesReachableNodes checks that clients are directed only to nodes that accept
// stream connections.
func TestStreamMetadataNamesReachableNodes(t *testing.T) {
	testkit.RunVirtual(t, testStreamMetadataNamesReachableNodes)
}

func testStreamMetadataNamesReachableNodes(t *testing.T) {
	options := seededOptions(t, 3, server.Balancing{})
	for i := range options {
		options[i].Stream.Listeners = anyLoopbackPort
	}
	nodes := startTogether(t, options)
	c := mustOpenStream(t, nodes[0].StreamAddr())
	defer c.Close()
	if err := c.Call(streamtest.Create, "s", uint32(0)); err != nil {
		t.Fatal(err)
	}
	awaitMembers := func(when string, want ...*server.Server) {
		t.Helper()
		var addrs []string
		for _, n := range want {
			addrs = append(addrs, n.StreamAddr())
		}
		slices.Sort(addrs)
		await(t, "the metadata is right "+when, func() bool {
			leader, replicas, _ := c.Members("s") // fails while there is no leader
			return slices.Equal(slices.Compact(slices.Sorted(slices.Values(append(replicas, leader)))), addrs)
		})
	}
	awaitMembers("at first", nodes...)
	testkit.Check(t, nodes[1].SwitchListeners(t.Context(), "rabbitmq_stream", false))
	awaitMembers("after the plugin is disabled", nodes[0], nodes[2])
	if err := nodes[1].SwitchListeners(t.Context(), "rabbitmq_stream", true); err != nil {
		t.Fatal(err)
	}
	nodes[2].SuspendListeners()
	awaitMembers("after SuspendListeners", nodes[0], nodes[1])
	if err := cmp.Or(nodes[2].ResumeListeners(t.Context()), nodes[1].Shutdown(t.Context())); err != nil {
		t.Fatal(err)
	}
	awaitMembers("after a node has stopped", nodes[0], nodes[2])
}
