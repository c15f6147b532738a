package bench

import (
	"reflect"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

func TestParseArguments(t *testing.T) {
	got, err := parseArguments("--queue-args",
		[]string{"x-queue-type=quorum", "x-message-ttl=5000", "flag=true", "empty="})
	want := message.Table{{Name: "x-queue-type", Value: "quorum"}, {Name: "x-message-ttl", Value: int64(5000)},
		{Name: "flag", Value: true}, {Name: "empty", Value: ""}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("arguments = %v, %v; want %v", got, err, want)
	}
	for _, bad := range []string{"novalue", "=x"} {
		if _, err := parseArguments("--queue-args", []string{bad}); err == nil || !strings.Contains(err.Error(), bad) {
			t.Errorf("%q: error %v, want one that names it", bad, err)
		}
	}
}

func TestParseURI(t *testing.T) {
	for _, c := range []struct {
		uri  string
		want target
	}{
		{"amqp://h", target{"h:5672", "guest", "guest", "/"}},
		{"rabbitmq-stream://h", target{"h:5552", "guest", "guest", "/"}},
		{"amqp://h:1/", target{"h:1", "guest", "guest", "/"}},
		{"amqp://u:p%40@[::1]:1/%2f", target{"[::1]:1", "u", "p@", "/"}},
		{"amqp://u:p@h:1/a%2Fb", target{"h:1", "u", "p", "a/b"}},
	} {
		if got, err := parseURI(c.uri); err != nil || got != c.want {
			t.Errorf("parseURI(%q) = %+v, %v; want %+v", c.uri, got, err, c.want)
		}
	}
	for _, bad := range []string{"amqps://h", "h:5672", "amqp:///x", "amqp://h:port", "amqp://%"} {
		if _, err := parseURI(bad); err == nil || !strings.Contains(err.Error(), "--uri") {
			t.Errorf("parseURI(%q): error %v, want one that names --uri", bad, err)
		}
	}
}

func TestURIErrorsOmitThePassword(t *testing.T) {
	for _, bad := range []string{"amqps://u:s3cret@h", "amqp://u:s3cret@/x", "amqp://u:s3cret@h:port",
		"amqp://u:s3cret/x@h", "u:s3cret@h"} {
		if _, err := parseURI(bad); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("parseURI(%q): error %v, want one without the password", bad, err)
		}
	}
}
