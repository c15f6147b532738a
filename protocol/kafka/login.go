package kafka

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// loginStage is what a connection expects next in a SASL exchange.
type loginStage uint8

const (
	noExchange     loginStage = iota
	awaitsToken               // in SaslAuthenticate
	awaitsRawToken            // without a request header, after SaslHandshake version 0
	refused                   // the connection closes after the current response
	needsSASL                 // the anonymous login was refused; see demandSASL
)

// login is the state of a connection's authentication.
type login struct {
	stage     loginStage
	mechanism string // constant after the first login
	user      string // likewise
}

func (c *conn) isEnabled(mechanism string) bool {
	return slices.Contains(c.srv.auth.Offered(c.base), mechanism)
}

// saslHandshake begins a login. On an open connection, it begins the renewal of an expiring token.
func (c *conn) saslHandshake(r *kmsg.SASLHandshakeRequest) *kmsg.SASLHandshakeResponse {
	resp := kmsg.NewPtrSASLHandshakeResponse()
	if c.isEnabled("PLAIN") {
		resp.SupportedMechanisms = []string{"PLAIN"}
	}
	switch {
	case c.login.stage != noExchange || c.session != nil && c.login.mechanism != "PLAIN":
		resp.ErrorCode = codeIllegalSASLState
		c.refuseLogin(errors.New("unexpected SaslHandshake request"))
	case !slices.Contains(resp.SupportedMechanisms, r.Mechanism):
		resp.ErrorCode = codeUnsupportedSASLMechanism
		c.refuseLogin(errors.New("the SASL mechanism is not enabled; only PLAIN is supported"),
			"mechanism", truncate(r.Mechanism, maxClientText))
	case r.Version == 0:
		c.login.stage = awaitsRawToken
	default:
		c.login.stage = awaitsToken
	}
	return resp
}

// loginFailure is all that a client learns about a refused login.
const loginFailure = "Authentication failed: invalid user name or password, no access to the virtual host, " +
	"or a connection limit was reached. The broker's log has the reason."

func (c *conn) saslAuthenticate(r *kmsg.SASLAuthenticateRequest) *kmsg.SASLAuthenticateResponse {
	resp := kmsg.NewPtrSASLAuthenticateResponse()
	if c.login.stage != awaitsToken {
		err := errors.New("SaslAuthenticate must follow SaslHandshake")
		resp.ErrorCode, resp.ErrorMessage = codeIllegalSASLState, messageOf(err)
		c.refuseLogin(err)
	} else if !c.loginPlain(string(r.SASLAuthBytes)) {
		resp.ErrorCode, resp.ErrorMessage = codeSASLAuthenticationFailed, new(loginFailure)
	} else if expires := c.session.ExpiresAt(); !expires.IsZero() {
		resp.SessionLifetimeMillis = max(time.Until(expires).Milliseconds(), 1)
	}
	return resp
}

// authenticateRaw handles the token that follows SaslHandshake version 0. A failure has no response.
func (c *conn) authenticateRaw(token []byte) error {
	text := string(token)
	if err := c.base.Await(func() { c.loginPlain(text) }); err != nil {
		return err
	}
	if c.login.stage != refused {
		s := c.out.Lock()
		s.Extend(append(s.Bytes(), 0, 0, 0, 0))
		c.out.UnlockBuffered()
	}
	return c.afterResponse()
}

// loginPlain checks a PLAIN token (RFC 4616), and reports whether it was accepted. It may block.
func (c *conn) loginPlain(token string) bool {
	parts := strings.SplitN(token, "\x00", 4)
	if len(parts) != 3 || parts[0] != "" && parts[0] != parts[1] {
		c.refuseLogin(errors.New("the PLAIN token is malformed, or its authorization ID is not the user name"))
		return false
	}
	vhost, name := c.splitUserName(parts[1])
	user, err := c.srv.auth.Login(c.base, name, parts[2])
	switch {
	case err != nil:
	case name == parts[1] && strings.Contains(name, ":") && user.Name() != name:
		// The OAuth 2.0 backend ignores the name. Its user must not end up in the default virtual host.
		err = errors.New("the name has the form vhost:user, but that virtual host does not exist")
	case c.session == nil:
		err = c.openSession(user, vhost, "PLAIN")
	case user.Name() != c.login.user || vhost != c.vhost:
		err = errors.New("the user and the virtual host of a connection cannot change")
	case !c.srv.opt.Broker.Auth.CanAccessVHost(c.ctx, user, vhost, c.clientHost()):
		err = errors.New("the new secret gives no access to the virtual host")
	default:
		err = c.base.Renew(c.ctx, parts[2])
	}
	if err != nil {
		c.refuseLogin(err, "mechanism", "PLAIN", "user", truncate(name, maxClientText), "vhost", vhost)
		return false
	}
	c.login.stage = noExchange
	return true
}

// splitUserName splits "vhost:user". Both names may contain colons, so the first colon that follows the
// name of a virtual host separates them. Without one, the whole name is the user's.
func (c *conn) splitUserName(name string) (vhost, user string) {
	for i := range min(len(name), 256) {
		if name[i] != ':' {
			continue
		}
		if _, err := c.srv.opt.Broker.VHosts.Get(name[:i]); err == nil {
			return name[:i], name[i+1:]
		}
	}
	return c.srv.opt.VHost, name
}

// loginWithoutSASL logs in a client that has sent an ordinary request first.
func (c *conn) loginWithoutSASL() error {
	login := c.loginAnonymously
	if c.isEnabled("EXTERNAL") && c.base.HasCertificate() {
		login = c.loginWithCertificate
	}
	if err := c.base.Await(login); err != nil {
		return err
	}
	return c.afterResponse()
}

func (c *conn) loginWithCertificate() {
	user, name, err := c.srv.auth.Authenticate(c.base, "EXTERNAL", "")
	if err == nil {
		err = c.openSession(user, c.srv.opt.VHost, "EXTERNAL")
	}
	if err != nil {
		c.refuseLogin(err, "mechanism", "EXTERNAL", "user", name, "vhost", c.srv.opt.VHost)
	}
}

// loginAnonymously refuses a client without delay, because librdkafka suggests SASL only after a prompt disconnect.
func (c *conn) loginAnonymously() {
	cause := errors.New("the client did not log in; configure it for SASL PLAIN")
	if c.isEnabled("ANONYMOUS") {
		user, err := c.srv.auth.LoginAnonymously(c.base)
		if err == nil {
			// A connection limit is temporary, so the client gets no error that it would treat as final.
			if err := c.openSession(user, c.srv.opt.VHost, "ANONYMOUS"); err != nil {
				c.refuseLogin(err, "mechanism", "ANONYMOUS", "user", user.Name(), "vhost", c.srv.opt.VHost)
			}
			return
		}
		cause = fmt.Errorf("%w; the anonymous login as %s failed: %w", cause, c.srv.opt.AnonymousUser, err)
	}
	c.log.Error("Kafka connection refused", "client_id", c.clientID, "err", cause)
	c.login.stage = needsSASL
}

// demandSASL responds to the only request of a client in the stage needsSASL, if the response has a place for an error
// that clients pass on to the application. It always returns an error.
func (c *conn) demandSASL(h header, body []byte) error {
	if a, ok := c.srv.apis[h.key]; !ok || h.version < a.min || h.version > a.max {
		return frontend.ErrRefused
	}
	request, _ := decode(h, body) // a malformed request gets no response
	switch r := request.(type) {
	case *kmsg.MetadataRequest:
		resp, self := kmsg.NewPtrMetadataResponse(), c.ownNode() // Java ignores a response without brokers
		resp.Brokers = []kmsg.MetadataResponseBroker{{NodeID: self.id, Host: self.Host, Port: int32(self.Port)}}
		for _, asked := range r.Topics {
			topic := kmsg.NewMetadataResponseTopic()
			topic.Topic, topic.TopicID, topic.ErrorCode = asked.Topic, asked.TopicID, codeTopicAuthorizationFailed
			resp.Topics = append(resp.Topics, topic)
		}
		if len(resp.Topics) > 0 { // otherwise it would look like a success
			c.respond(h, resp)
		}
	case *kmsg.FindCoordinatorRequest:
		resp := &kmsg.FindCoordinatorResponse{ErrorCode: codeGroupAuthorizationFailed, NodeID: -1, Port: -1,
			ErrorMessage: new("Authentication is required: configure the client for SASL PLAIN.")}
		if r.CoordinatorType == 1 { // of a transaction
			resp.ErrorCode = codeTransactionalIDAuthorizationFailed
		}
		for _, key := range r.CoordinatorKeys {
			resp.Coordinators = append(resp.Coordinators, kmsg.FindCoordinatorResponseCoordinator{Key: key,
				NodeID: -1, Port: -1, ErrorCode: resp.ErrorCode, ErrorMessage: resp.ErrorMessage})
		}
		if resp.Coordinators != nil {
			resp.ErrorCode = codeNone // this version lacks the field, so the metrics must not count it
		}
		c.respond(h, resp)
	}
	return frontend.ErrRefused
}

func (c *conn) openSession(user *broker.User, vhost, mechanism string) error {
	session, err := c.base.OpenSession(user, vhost)
	if err == nil {
		c.session, c.vhost, c.login.user, c.login.mechanism = session, vhost, user.Name(), mechanism
		c.log = c.log.With("user", user.Name(), "vhost", vhost)
	}
	return err
}

// refuseLogin logs a failed login, and closes the connection after the current response.
func (c *conn) refuseLogin(cause error, attrs ...any) {
	c.log.Error("Kafka connection refused", append(attrs, "client_id", c.clientID, "err", cause)...)
	c.login.stage = refused
	c.base.RefuseLogin()
}

// afterResponse applies the outcome of a login to the reader's state.
func (c *conn) afterResponse() error {
	if c.login.stage == refused {
		return frontend.ErrRefused
	}
	if c.session != nil && !c.open {
		c.open = true
		c.base.MarkOpen()
		c.log.Info("Kafka connection opened", "client_id", c.clientID)
	}
	return nil
}
