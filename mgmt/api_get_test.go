package mgmt

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
)

func getBody(mode string) string { return `{"count":10,"encoding":"auto","ackmode":"` + mode + `"}` }

// expectCounts checks the messages of the only queue.
func (ts *testServer) expectCounts(when string, wantReady, wantUnacked int) {
	ts.t.Helper()
	synctest.Wait()
	ready, unacked, _ := ts.opt.Broker.Views.QueueRefs(func(string) bool { return true })[0].Counts()
	if ready != wantReady || unacked != wantUnacked {
		ts.t.Errorf("%s: %d ready and %d unacknowledged, want %d and %d", when, ready, unacked, wantReady, wantUnacked)
	}
}

func TestGetRemovesOnlyWhatItHasSent(t *testing.T) {
	for _, mode := range []string{"ack_requeue_false", "reject_requeue_false"} {
		withTestServer(t, func(ts *testServer) {
			ts.do("PUT", "/api/queues/%2F/q", `{"durable":true,"arguments":{"x-queue-type":"quorum","x-delivery-limit":0}}`)
			ts.publish("q", 3)
			body := getBody(mode)
			text := fmt.Sprintf("POST /api/queues/%%2F/q/get%sContent-Length: %d\r\n\r\n%s",
				asGuest, len(body), body)
			c := ts.dial()
			send(c, text)
			if _, err := io.ReadFull(c, make([]byte, 20)); err != nil {
				ts.t.Fatal(err)
			}
			ts.expectCounts(mode+", during the response", 0, 3)
			_ = c.Close()
			ts.expectCounts(mode+", after a disconnect", 3, 0)

			c = ts.dial()
			send(c, text)
			resp, err := http.ReadResponse(bufio.NewReader(c), nil)
			if err != nil {
				ts.t.Fatal(err)
			}
			if all, _ := io.ReadAll(resp.Body); strings.Count(string(all), "payload_encoding") != 3 {
				ts.t.Errorf("%s: got %q", mode, all)
			}
			_ = c.Close()
			ts.expectCounts(mode+", after the whole response", 0, 0)
		})
	}
}

func TestGetWithRequeueIsNoFailedDelivery(t *testing.T) {
	for _, arguments := range []string{`"x-queue-type":"quorum","x-delivery-limit":1`, `"x-delayed-retry-min":1000`} {
		withTestServer(t, func(ts *testServer) {
			ts.do("PUT", "/api/queues/%2F/q", `{"durable":true,"arguments":{`+arguments+`}}`)
			ts.publish("q", 1)
			for range 25 {
				ts.do("POST", "/api/queues/%2F/q/get", getBody("ack_requeue_true"))
				ts.do("POST", "/api/queues/%2F/q/get", getBody("reject_requeue_true"))
			}
			ts.expectCounts(arguments, 1, 0)
		})
	}
}
