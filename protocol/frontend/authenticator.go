package frontend

import (
	"errors"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
)

// Authenticator authenticates clients with the SASL mechanisms PLAIN, EXTERNAL and ANONYMOUS, and
// counts their login attempts. Its methods may block on an authentication backend, and in Conn.RefuseLogin.
type Authenticator struct {
	// Mechanisms are the enabled mechanisms, in the order in which clients see them. The list may
	// include mechanisms that the protocol decodes itself and passes to Login.
	Mechanisms []string
	// AnonymousUser and AnonymousPassword are the credentials that ANONYMOUS logs in with.
	AnonymousUser, AnonymousPassword string
	// CertificateName selects the user name for EXTERNAL.
	CertificateName CertificateName
}

// errNoCertificate refuses EXTERNAL for a client without a certificate. The text is RabbitMQ's.
var errNoCertificate = errors.New("connection peer presented no TLS (x.509) certificate")

// Offered returns the mechanisms to offer on c. EXTERNAL needs a client certificate and is therefore
// offered only with TLS.
func (a *Authenticator) Offered(c *Conn) (offered []string) {
	for _, m := range a.Mechanisms {
		if c.IsTLS() || m != "EXTERNAL" {
			offered = append(offered, m)
		}
	}
	return offered
}

// Authenticate checks a client's SASL response. name is the user name that the client gave, even if
// the login fails. A *message.Error means that the client has violated the protocol. Any other error
// is the reason why the login was refused, which is meant for the log and not for the client.
func (a *Authenticator) Authenticate(c *Conn, mechanism, response string) (user *broker.User, name string, err error) {
	if !slices.Contains(a.Offered(c), mechanism) {
		return nil, "", errUnknownMechanism(mechanism)
	}
	if mechanism == "EXTERNAL" {
		user, name, err = a.loginExternal(c)
		c.endLogin(err)
		return user, name, err
	}
	name, password, err := a.credentials(mechanism, response)
	if err != nil {
		return nil, "", err
	}
	user, err = a.Login(c, name, password)
	return user, name, err
}

// Login checks a user name and password that the protocol has decoded itself.
func (a *Authenticator) Login(c *Conn, name, password string) (*broker.User, error) {
	user, err := c.login(broker.LoginAttempt{User: name, Password: password})
	c.endLogin(err)
	return user, err
}

// LoginAnonymously logs in a client that has sent no credentials. It may block. A refusal is not delayed, because the
// client has made no guess.
func (a *Authenticator) LoginAnonymously(c *Conn) (*broker.User, error) {
	user, err := c.login(broker.LoginAttempt{User: a.AnonymousUser, Password: a.AnonymousPassword})
	c.acceptor.countLogin(err)
	return user, err
}

// endLogin counts a login, and delays each one that was refused.
func (c *Conn) endLogin(err error) {
	c.acceptor.countLogin(err)
	if err != nil {
		c.refused.Store(false)
		c.RefuseLogin()
	}
}

func (a *Authenticator) loginExternal(c *Conn) (user *broker.User, name string, err error) {
	cert := c.certificate()
	if cert == nil {
		return nil, "", errNoCertificate
	}
	if name, err = a.CertificateName.of(cert); err == nil {
		user, err = c.login(broker.LoginAttempt{User: name, Preauthenticated: true})
	}
	return user, name, err
}

// credentials returns the user name and password for a mechanism that has them.
func (a *Authenticator) credentials(mechanism, response string) (user, password string, err error) {
	switch mechanism {
	case "PLAIN":
		return parsePlain(response)
	case "ANONYMOUS": // RFC 4505; like RabbitMQ, ignore the response
		return a.AnonymousUser, a.AnonymousPassword, nil
	}
	return "", "", errUnknownMechanism(mechanism)
}

func errUnknownMechanism(mechanism string) error {
	return message.Errorf(message.CommandInvalid, "unknown authentication mechanism '%s'", mechanism)
}

// parsePlain parses a PLAIN response (RFC 4616). Like RabbitMQ, it accepts no authorization
// identity.
func parsePlain(response string) (user, password string, err error) {
	rest, ok := strings.CutPrefix(response, "\x00")
	if ok {
		user, password, ok = strings.Cut(rest, "\x00")
	}
	if !ok || strings.Contains(password, "\x00") {
		return "", "", message.Errorf(message.SyntaxError, "PLAIN response is malformed")
	}
	return user, password, nil
}
