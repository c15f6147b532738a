package management

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// TestCancelConsumer checks that a user who may close a connection may also cancel its consumers.
// The client receives basic.cancel, and can still ack its outstanding deliveries.
func TestCancelConsumer(t *testing.T) {
	b := startNode(t)
	b.addLimitedUser(t)
	const tag = "Größe/<1> %2F"
	b.must(t, "PUT", "/api/queues/%2F/q", "{}")
	ch := client.Open(t, b.URL())
	cancelled := ch.NotifyCancel(make(chan string, 1))
	ds := ch.Subscribe("q", tag, false, nil)
	b.publish(t, "amq.default", "q", "{}", "held")
	unacked := <-ds
	details := b.first(t, "/api/consumers")["channel_details"].(map[string]any)
	path := "/api/leveret/consumers/%2F/" + url.PathEscape(details["name"].(string)) + "/"
	b.checkStatus(t, "DELETE", path+url.PathEscape(tag), "limited", "", http.StatusUnauthorized)
	b.checkStatus(t, "DELETE", path+"other", "guest", "", http.StatusNotFound)
	b.must(t, "PUT", "/api/vhosts/v", "")
	b.checkStatus(t, "DELETE", "/api/leveret/consumers/v/"+url.PathEscape(details["name"].(string))+"/"+url.PathEscape(tag), "guest", "", http.StatusNotFound)
	b.must(t, "DELETE", path+url.PathEscape(tag), "")
	if got := <-cancelled; got != tag {
		t.Errorf("basic.cancel has the tag %q", got)
	}
	if err := unacked.Ack(false); err != nil {
		t.Fatal(err)
	}
	if q, err := ch.QueueDeclarePassive("q", false, false, false, false, nil); err != nil || q.Messages != 0 ||
		q.Consumers != 0 {
		t.Errorf("%+v %v", q, err)
	}
	b.checkStatus(t, "DELETE", path+url.PathEscape(tag), "guest", "", http.StatusNotFound)
}
