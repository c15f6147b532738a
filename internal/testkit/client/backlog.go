package client

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

// Backlog asks the management API at address (host:port) how many messages a queue of the default
// virtual host holds: ready, unacknowledged, or waiting for a retry or for dead-lettering. A queue
// that is down has no count, which is an error.
//
// Tests consider a message lost only when its queue reports that it is empty. The absence of a
// delivery proves nothing, because the message may only be late.
func Backlog(address, queue string) (int, error) {
	var q struct {
		Messages *int           `json:"messages"`
		Delayed  int            `json:"messages_delayed"`
		Dead     int            `json:"messages_dlx"`
		Parked   map[string]int `json:"parked_reasons"`
	}
	if err := getJSON(address, "queues/%2F/"+url.PathEscape(queue), &q); err != nil {
		return 0, err
	}
	if q.Messages == nil {
		return 0, fmt.Errorf("queue %q reports no message count", queue)
	}
	return *q.Messages + q.Delayed + q.Dead + q.Parked["target_down"] + q.Parked["target_full"], nil
}

// Delayed asks the management API at address how many delayed messages wait in an exchange of the
// default virtual host.
func Delayed(address, exchange string) (int, error) {
	var x struct {
		Delayed int `json:"messages_delayed"`
	}
	err := getJSON(address, "exchanges/%2F/"+url.PathEscape(exchange), &x)
	return x.Delayed, err
}

func getJSON(address, path string, into any) error {
	c := testkit.HTTPClient(10 * time.Second)
	response, err := c.Get("http://guest:guest@" + address + "/api/" + path)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("GET /api/%s: %s", path, response.Status)
	}
	return json.NewDecoder(response.Body).Decode(into)
}
