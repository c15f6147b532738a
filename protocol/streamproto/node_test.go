package streamproto_test

import (
	"encoding/json"
	"net/http"
	"net/url"
	"testing"

	"github.com/leveretmq/leveret/protocol/streamproto/wire"
	"github.com/leveretmq/leveret/server/servertest"
)

// TestOperatorClosesConnections uses the HTTP API and maintenance mode of a complete node.
func TestOperatorClosesConnections(t *testing.T) {
	s := servertest.Start(t, servertest.Options{Stream: "127.0.0.1:0", HTTP: "127.0.0.1:0"})
	call := func(method, path string, result any) {
		r, err := http.NewRequest(method, "http://guest:guest@"+s.HTTPAddr()+path, nil)
		check(t, err)
		r.Close = true
		response, err := http.DefaultClient.Do(r)
		check(t, err)
		defer response.Body.Close()
		equal(t, "class of the status", response.StatusCode/100, 2)
		if result != nil {
			check(t, json.NewDecoder(response.Body).Decode(result))
		}
	}
	c := dial(t, s.StreamAddr()).login("guest")
	var listed []struct {
		Name, Protocol string
		Properties     map[string]string `json:"client_properties"`
	}
	call(http.MethodGet, "/api/connections", &listed)
	if len(listed) != 1 || listed[0].Protocol != "stream" || listed[0].Properties["connection_name"] != "test" {
		t.Fatalf("the API lists %+v", listed)
	}
	call(http.MethodDelete, "/api/connections/"+url.PathEscape(listed[0].Name), nil)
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
	check(t, s.Shutdown(t.Context()))

	c = dial(t, servertest.Start(t, o).StreamAddr()).login("guest")
	equal(t, "offset", c.query(wire.QueryOffset, "app", "s").is(wire.OK).Uint64(), 1)
	c.declare(0, "app", "s").is(wire.OK)
	c.publish(0, 2, "duplicate", "c")
	c.subscribe(0, "s", first, 10).is(wire.OK)
	c.expectMessages(0, "a", "b", "c")
}
