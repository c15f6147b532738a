package streamproto_test

import (
	"net/url"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
	"github.com/leveretmq/leveret/server/servertest"
)

// TestOperatorClosesConnections uses the HTTP API and maintenance mode of a complete node.
func TestOperatorClosesConnections(t *testing.T) {
	s := servertest.Start(t, servertest.Options{Stream: "127.0.0.1:0", HTTP: "127.0.0.1:0"})
	api := apitest.Guest(s.HTTPAddr())
	c := dial(t, s.StreamAddr()).login("guest")
	listed := apitest.Get[[]struct {
		Name, Protocol string
		Properties     map[string]string `json:"client_properties"`
	}](t, api, "connections")
	if len(listed) != 1 || listed[0].Protocol != "stream" || listed[0].Properties["connection_name"] != "test" {
		t.Fatalf("the API lists %+v", listed)
	}
	api.Call(t, "DELETE", "connections/"+url.PathEscape(listed[0].Name), "")
	c.expectDisconnect()

	c = dial(t, s.StreamAddr()).login("guest")
	s.Drain()
	c.expectDisconnect()
}

func TestRestartKeepsMessagesOffsetsAndSequences(t *testing.T) {
	o := servertest.Options{Stream: "127.0.0.1:0", Dir: t.TempDir()}
	s := servertest.Start(t, o)
	c := dial(t, s.StreamAddr()).login("guest")
	c.create("s").is(wire.OK)
	c.declare(0, "app", "s").is(wire.OK)
	c.publish(0, 1, "a", "b")
	c.send(storeOffset("app", "s", 1))
	c.close()
	testkit.Check(t, s.Shutdown(t.Context()))

	c = dial(t, servertest.Start(t, o).StreamAddr()).login("guest")
	testkit.Equal(t, "offset", c.query(wire.QueryOffset, "app", "s").is(wire.OK).Uint64(), 1)
	c.declare(0, "app", "s").is(wire.OK)
	c.publish(0, 2, "duplicate", "c")
	c.subscribe(0, "s", first, 10).is(wire.OK)
	c.expectMessages(0, "a", "b", "c")
}
