package ctl

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/leveretmq/leveret/mgmt/api"
)

func TestAwaitNodesOutlastsTheStartupSocket(t *testing.T) {
	n := &fakeNode{responses: map[string]string{"GET /api/nodes/n@h": "200 {}",
		"GET /api/nodes": `200 [{"name":"n@h","running":true}]`}}
	var requests atomic.Int32
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close") // the client would repeat a request on a reused connection
		switch requests.Add(1) {
		case 1:
			http.Error(w, `{"reason":"`+api.ReasonWaiting+`peers"}`, http.StatusServiceUnavailable)
		case 2:
			panic(http.ErrAbortHandler)
		default:
			n.ServeHTTP(w, r)
		}
	}))
	defer s.Close()
	if _, exit := execute(t, "", "", "ctl", "await_online_nodes", "1", "--uri", s.URL); exit != nil {
		t.Error(exit)
	}
}
