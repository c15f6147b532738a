package bench

import (
	"cmp"
	"errors"
	"net"
	"net/url"
	"strings"
)

// target is a parsed URI.
type target struct {
	address, user, password, vhost string
}

// parseURI reads amqp://user:password@host:port/vhost with the defaults of
// RabbitMQ's clients: guest, guest, 5672, and "/" for no path or an empty one. The scheme
// rabbitmq-stream has the default port 5552.
// Errors quote no part of the URI, because a malformed one can have its password anywhere.
func parseURI(s string) (target, error) {
	u, err := url.Parse(s)
	if err != nil {
		return target{}, errors.New("--uri is invalid: expected amqp://user:password@host:port/vhost, " +
			"with special characters percent-encoded")
	}
	defaultPort := map[string]string{"amqp": "5672", streamScheme: "5552"}[u.Scheme]
	if defaultPort == "" {
		return target{}, errors.New("--uri: the scheme must be amqp or " + streamScheme)
	}
	if u.Hostname() == "" {
		return target{}, errors.New("--uri: no host")
	}
	t := target{user: "guest", password: "guest", vhost: "/"}
	t.address = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultPort))
	if u.User != nil {
		t.user = u.User.Username()
		t.password, _ = u.User.Password()
	}
	if name := strings.TrimPrefix(u.Path, "/"); name != "" {
		t.vhost = name
	}
	return t, nil
}
