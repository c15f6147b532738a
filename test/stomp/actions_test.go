package stomp_test

// This file has the steps that use the HTTP API or AMQP 0-9-1.

import (
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

// messages are what the action "publish" sends.
var messages = map[string]amqp.Publishing{
	"plain": {Body: []byte("plain")},
	"properties": {ContentType: "a/b", ContentEncoding: "gzip", DeliveryMode: 2, Priority: 7, CorrelationId: "c:1",
		ReplyTo: "back", Expiration: "600000", MessageId: "m", Timestamp: time.Unix(1700000000, 0), Type: "t",
		UserId: "guest", AppId: "app", Headers: amqp.Table{"content-type": "shadow"}, Body: []byte("a\x00b")},
	"transient": {DeliveryMode: 1, ReplyTo: "/topic/back", Headers: amqp.Table{"content-length": "99"}},
	"types": {Headers: amqp.Table{"bool": true, "byte": int8(1), "short": int16(2), "int": int32(-3), "float": 1.5,
		"bytes": []byte("b"), "table": amqp.Table{"a": "b"}, "array": []any{"a"}, "time": time.Unix(1, 0),
		"void": nil}},
	"long":    {Headers: amqp.Table{"long": int64(-1 << 40)}},
	"escapes": {Headers: amqp.Table{"a:b\\c": "d\ne\rf:"}},
	"shadow":  {Headers: amqp.Table{"reply-to": "back"}},
}

// act runs one of these actions, and returns its result:
//
//	METHOD PATH [BODY]            a request to the HTTP API
//	queues                        lists the queues; a random name is RANDOM
//	queue NAME                    describes one queue
//	publish MESSAGE EXCHANGE KEY  publishes one of messages; EXCHANGE and KEY are percent-encoded, and "-" is empty
//	get QUEUE                     takes a message
//	reply QUEUE                   takes a message, and publishes a reply to it
func (r *run) act(action string) string {
	words := append(strings.SplitN(action, " ", 3), "", "")
	switch words[0] {
	case "queues":
		return r.describeQueues("")
	case "queue":
		return r.describeQueues(words[1])
	case "publish", "get", "reply":
		return r.useAMQP(strings.Fields(action))
	}
	r.request(words[0], words[1], words[2])
	return ""
}

func (r *run) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *run) request(method, path, body string) []byte {
	api := apitest.Guest(r.at.http).With("Content-Type", "application/json")
	return []byte(api.Call(r.t, method, strings.ReplaceAll(path, "VHOST", r.vhost), body))
}

var subscriptionQueue = regexp.MustCompile(`^stomp-subscription-[\w-]{22}$`)

// describeQueues describes the queue with a name, or all of them.
func (r *run) describeQueues(name string) string {
	var queues []struct {
		Name               string
		Durable, Exclusive bool
		AutoDelete         bool `json:"auto_delete"`
		Arguments          map[string]any
	}
	r.must(json.Unmarshal(r.request("GET", "queues/VHOST", ""), &queues))
	var all []string
	for _, q := range queues {
		if name != "" && q.Name != name {
			continue
		}
		if q.Durable = q.Durable && !q.Exclusive; !q.Durable { // as RabbitMQ 4.2 lists an exclusive queue
			q.Name = subscriptionQueue.ReplaceAllString(q.Name, "stomp-subscription-RANDOM")
		}
		if q.Arguments["x-queue-type"] == "classic" {
			delete(q.Arguments, "x-queue-type") // RabbitMQ adds it
		}
		all = append(all, r.abbreviate(fmt.Sprintf("%+v", q)))
	}
	slices.Sort(all)
	return fmt.Sprint(all)
}

func (r *run) useAMQP(words []string) string {
	ch := client.Open(r.t, "amqp://guest:guest@"+r.at.amqp+"/"+r.vhost)
	defer ch.Connection.Close()
	r.must(ch.Confirm(false))
	publish := func(exchange, key string, m amqp.Publishing) { ch.PublishTo(exchange, key, false, m) }
	if words[0] == "publish" {
		exchange, _ := url.PathUnescape(strings.TrimPrefix(words[2], "-"))
		key, _ := url.PathUnescape(strings.TrimPrefix(words[3], "-"))
		publish(exchange, key, messages[words[1]])
		return ""
	}
	m, ok, err := ch.Get(words[1], true)
	if r.must(err); !ok {
		return "empty"
	}
	if words[0] == "reply" {
		publish("", m.ReplyTo, messages["plain"])
	}
	return fmt.Sprintf("%q %q %q headers=%q mode=%d priority=%d time=%d %q", m.Exchange, m.RoutingKey, m.Body,
		m.Headers, m.DeliveryMode, m.Priority, max(m.Timestamp.Unix(), 0), []string{m.ContentType, m.ContentEncoding,
			m.CorrelationId, m.ReplyTo, m.Expiration, m.MessageId, m.Type, m.UserId, m.AppId})
}
