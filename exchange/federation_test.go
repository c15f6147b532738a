package exchange

import (
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

func TestFederationUpstreamDropsWhatTheDownstreamWouldDrop(t *testing.T) {
	r, err := New(FederationUpstream, Options{Arguments: message.Table{{Name: "x-max-hops", Value: int64(2)},
		{Name: "x-downstream-name", Value: "down"}, {Name: "x-downstream-vhost", Value: "v"}}})
	if err != nil || r.KeyOnly() {
		t.Fatalf("error %v, or the routes could be cached", err)
	}
	r = r.Bind(Binding{Dest: Dest{ID: 1}})
	hop := func(cluster, vhost string) message.Table {
		return message.Table{{Name: "cluster-name", Value: cluster}, {Name: "vhost", Value: vhost}}
	}
	for _, c := range []struct {
		hops any
		want int
	}{
		{"not an array", 1}, {message.Array{1}, 1}, {message.Array{hop("down", "other")}, 1},
		{message.Array{hop("down", "v")}, 0}, {message.Array{hop("a", "v"), hop("b", "v")}, 0},
	} {
		headers := message.AppendTable(nil, message.Table{{Name: ReceivedFromHeader, Value: c.hops}})[4:]
		if got := r.Route(Message{Headers: headers}, nil); len(got) != c.want {
			t.Errorf("hops %v: routed to %v", c.hops, got)
		}
	}
}
