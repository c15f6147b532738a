package server_test

import (
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/server"
)

// anonymousAuth implements the SASL mechanism ANONYMOUS.
type anonymousAuth struct{}

func (anonymousAuth) Mechanism() string { return "ANONYMOUS" }
func (anonymousAuth) Response() string  { return "trace" }

// TestAnonymousLogin checks that anonymous clients log in as the configured user, and only if the
// configured password is correct.
func TestAnonymousLogin(t *testing.T) {
	visitor := broker.FirstBoot{Users: []broker.FirstUser{{Name: "visitor", Password: "v", Read: ".*"}}}
	for _, c := range []struct {
		name      string
		anonymous amqp.Anonymous
		first     broker.FirstBoot
		in        bool
	}{
		{"guest", amqp.Anonymous{}, broker.FirstBoot{}, true},
		{"no guest", amqp.Anonymous{}, visitor, false},
		{"another user", amqp.Anonymous{User: "visitor", Password: "v"}, visitor, true},
		{"wrong password", amqp.Anonymous{User: "visitor", Password: "w"}, visitor, false},
		{"off", amqp.Anonymous{Off: true}, broker.FirstBoot{}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := start(t, server.Options{Compatibility: "4.3", FirstBoot: c.first,
				Protocol: amqp.Options{Anonymous: c.anonymous, SilentClose: 1}})
			conn, err := amqp091.DialConfig("amqp://"+s.Addr()+"/",
				amqp091.Config{SASL: []amqp091.Authentication{anonymousAuth{}}})
			if (err == nil) != c.in {
				t.Errorf("%v, want a connection: %t", err, c.in)
			}
			if err == nil {
				_ = conn.Close()
			}
		})
	}
}
