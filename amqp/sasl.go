package amqp

import (
	"encoding/binary"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
)

// defaultMechanisms are in RabbitMQ's order.
var defaultMechanisms = []string{"AMQPLAIN", "PLAIN"}

// Mechanisms returns the SASL mechanisms that the server offers, in its order.
func (s *Server) Mechanisms() []string { return slices.Clone(s.opt.Mechanisms) }

// authenticate checks the login in connection.start-ok. It adds AMQPLAIN to
// frontend.Authenticator.Authenticate, and has the same results.
func (c *conn) authenticate(mechanism, response string) (user *broker.User, name string, err error) {
	auth := &c.srv.auth
	if mechanism != "AMQPLAIN" || !slices.Contains(auth.Mechanisms, mechanism) {
		return auth.Authenticate(c.base, mechanism, response)
	}
	name, password, err := parseAMQPlain(response)
	if err == nil {
		user, err = auth.Login(c.base, name, password)
	}
	return user, name, err
}

// parseAMQPlain parses an AMQPLAIN response, which is a field table without its length prefix.
func parseAMQPlain(response string) (user, password string, err error) {
	b := binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(response)), uint32(len(response)))
	t, _, err := message.ParseTable(append(b, response...))
	if err != nil {
		return "", "", err
	}
	login, _ := t.Get("LOGIN")
	secret, _ := t.Get("PASSWORD")
	user, ok := login.(string)
	password, ok2 := secret.(string)
	if !ok || !ok2 {
		return "", "", message.Errorf(message.SyntaxError, "AMQPLAIN response lacks LOGIN or PASSWORD")
	}
	return user, password, nil
}
