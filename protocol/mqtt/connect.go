package mqtt

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/protocol/mqtt/session"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// maxClientIDBytes is what a queue name of 255 bytes leaves for the client ID.
const maxClientIDBytes = 255 - len(broker.MQTTSessionPrefix+"qos0")

// receiveMaximum is how many unacknowledged publishes a 5.0 client is told that it may have. Clients that ignore it
// are slowed down rather than disconnected; see maxPendingAcks.
const receiveMaximum = 1024

var subprotocols = []string{"mqtt", "mqttv3.1"}

// handshake reads CONNECT and sends CONNACK. If it fails, Close releases the session and the client ID.
func (c *conn) handshake() error {
	opt := &c.srv.opt
	if c.web {
		if _, err := c.base.UpgradeWebSocket(&opt.WebSocket, subprotocols, true); err != nil {
			return err
		}
	}
	p, err := c.nextPacket()
	if err != nil {
		return err
	}
	var m wire.Connect
	err = wire.ParseConnect(p.body, &m)
	p.shared.Release()
	c.client = client{version: cmp.Or(m.Version, wire.V311), cleanStart: m.CleanStart,
		keepAlive:         time.Duration(m.KeepAlive) * time.Second,
		maxPacketSize:     int(min(cmp.Or(m.MaxPacketSize, wire.MaxRemaining), wire.MaxRemaining)),
		topicAliasMaximum: min(int(m.TopicAliasMaximum), opt.TopicAliasMaximum),
		window:            int(min(m.ReceiveMaximum, opt.Prefetch))}
	if err != nil {
		// Before 5.0, no return code means that the packet was malformed.
		if m.Version == wire.V5 || codeOf(err, 0) == wire.UnsupportedProtocolVersion {
			c.refuse(err)
		}
		return err
	}
	if err := c.connect(&m); err != nil {
		c.refuse(err)
		return err
	}
	return nil
}

// refuse sends the CONNACK for an error.
func (c *conn) refuse(err error) {
	ack := wire.Connack{Code: wire.ServerUnavailable}
	switch reason := reasonOf(err); {
	case reason == nil || err == state.ErrFenced:
	case errors.As(err, new(*loginError)):
		ack.Code = reason.Code
	default:
		ack.Code, ack.Reason = reason.Code, c.reasonString(reason)
	}
	c.send(func(b []byte) []byte { return wire.AppendConnack(b, c.client.version, &ack) })
}

func (c *conn) connect(m *wire.Connect) error {
	opt, ctx := &c.srv.opt, c.acceptor.Context()
	if err := c.checkConnect(m); err != nil {
		return err
	}
	if err := c.login(m); err != nil {
		return err
	}
	if c.expiry = min(m.SessionExpiry, *opt.MaxSessionExpiry); m.Version < wire.V5 && !m.CleanStart {
		c.expiry = *opt.MaxSessionExpiry
	}
	wanted := session.Options{ClientID: c.client.id, Exchange: opt.Exchange, Mapping: c.srv.mapping,
		CleanStart: m.CleanStart, Expiry: c.expiry, Quorum: opt.QuorumQueues, MaxSubscriptions: opt.MaxSubscriptions,
		MaxBindings: opt.MaxSubscriptionsPerVHost, Bridge: m.Bridge, Version: m.Version}
	err := c.claimClientID(ctx, wanted)
	if err != nil {
		return err
	}
	ack := wire.Connack{HasSessionExpiry: true, ReceiveMaximum: receiveMaximum,
		TopicAliasMaximum: uint16(opt.TopicAliasMaximum), MaxPacketSize: uint32(c.maxPacketBytes())}
	var stored record.Answer
	wanted.Attach = func(s *session.Session) (err error) {
		stored, err = c.attachSession(s, m.Will)
		return err
	}
	c.session, ack.SessionPresent, err = session.Open(ctx, c.broker, wanted)
	if err != nil { // c.session is nil, so Close does not end a stored session
		if stored.Resumed {
			c.expiry = *opt.MaxSessionExpiry
		}
		return err
	}
	ack.SessionExpiry, ack.SessionPresent = c.expiry, ack.SessionPresent || stored.Resumed
	if m.ClientID == "" {
		ack.AssignedClientID = c.client.id
	}
	c.will, c.running, c.input.heard = m.Will, true, true
	c.client.expiry, c.client.will = c.expiry, describeWill(m.Will)
	c.base.MarkOpen()
	c.claim.Accept()
	c.send(func(b []byte) []byte { return wire.AppendConnack(b, m.Version, &ack) })
	if c.restoreJournal(stored.Items); c.outbound.retained == nil {
		c.resumeDeliveries()
	}
	c.base.Log(slog.LevelInfo, "Accepted MQTT connection", nil)
	return nil
}

// attachSession starts the consumers of a session that is being opened, and takes over its record.
func (c *conn) attachSession(s *session.Session, will *wire.Will) (a record.Answer, err error) {
	c.session, c.expiry = s, s.Expiry()
	c.holdDeliveries() // until CONNACK
	if err := c.updateConsumers(); err != nil {
		return a, err
	}
	open := record.Call{ClientID: c.client.id, CleanStart: c.client.cleanStart, Expiry: c.expiry,
		HasQueues: len(c.outbound.consumers) > 0}
	if will != nil {
		open.Will, open.WillDelay = c.willToStore(will), min(will.Delay, c.expiry)
	}
	a, err = c.openRecord(open)
	c.willStored = open.Will != nil
	c.outbound.init(c.expiry > 0 || a.Resumed)
	if c.outbound.persistent {
		c.client.window = min(c.client.window, maxPersistentWindow)
	}
	return a, err
}

// checkConnect makes the checks that need no login, and settles the client ID.
func (c *conn) checkConnect(m *wire.Connect) error {
	switch {
	case m.HasAuthMethod:
		return wire.Errorf(wire.BadAuthenticationMethod, "enhanced authentication is not supported; "+
			"connect with a user name and password, or with a certificate")
	case len(m.ClientID) > maxClientIDBytes:
		return wire.Errorf(wire.ClientIDNotValid, "the client ID has %d bytes; the limit is %d", len(m.ClientID),
			maxClientIDBytes)
	case m.ClientID == "" && !m.CleanStart && m.Version < wire.V5:
		return wire.Errorf(wire.ClientIDNotValid, "a persistent session needs a client ID")
	case m.Will != nil:
		if _, err := c.appendRoute(nil, m.Will.Topic); err != nil {
			return err
		}
	}
	if from := c.srv.opt.CertificateClientID; from != nil && c.base.HasCertificate() {
		if id, ok := c.base.CertificateName(*from); !ok || id != m.ClientID {
			return wire.Errorf(wire.ClientIDNotValid, "the client ID '%s' is not that of the certificate", m.ClientID)
		}
	}
	p := &c.client
	if p.id = m.ClientID; p.id == "" {
		p.id = rand.Text()
	}
	hash := fnv.New64a()
	hash.Write([]byte(p.id))
	p.hash, p.properties = hash.Sum64(), message.Table{{Name: "client_id", Value: p.id}}
	var given message.Table
	for _, pair := range m.UserProperties {
		if len(pair[0]) <= 255 { // the limit of a field table's keys
			given = append(given, message.Field{Name: pair[0], Value: pair[1]})
		}
	}
	if given != nil {
		p.properties = append(p.properties, message.Field{Name: "user_property", Value: given})
	}
	return nil
}

// loginError is a refused login. Its cause is for the log only.
type loginError struct{ cause *wire.Error }

func (e *loginError) Error() string { return "login refused: " + e.cause.Error() }
func (e *loginError) Unwrap() error { return e.cause }

// login authenticates the client and opens its virtual host.
func (c *conn) login(m *wire.Connect) error {
	c.base.SetClientID(c.client.id)
	c.base.SetVersion(versionNames[m.Version])
	user, err := c.authenticate(m)
	code := wire.BadUserNameOrPassword
	if err == nil {
		c.client.user = user.Name()
		if c.broker, err = c.base.OpenSession(user, c.client.vhost); err == nil {
			return nil
		}
		if _, missing := c.srv.opt.Broker.VHosts.Get(c.client.vhost); missing == nil {
			if code = codeOf(err, wire.ServerUnavailable); code != wire.NotAuthorized {
				return err
			}
		}
	} else if errors.Is(err, broker.ErrLoopback) {
		code, err = wire.NotAuthorized, fmt.Errorf("user '%s': %w", c.client.user, err)
	}
	c.base.RefuseLogin()
	return &loginError{wire.Errorf(code, "%v", err)}
}

// authenticate checks the credentials of CONNECT, or else the certificate, or else those of the anonymous user.
func (c *conn) authenticate(m *wire.Connect) (*broker.User, error) {
	opt, auth := &c.srv.opt, &c.srv.auth
	certified, _ := c.base.CertificateName(opt.CertificateName)
	name, password := m.UserName, m.Password
	switch {
	case m.HasUserName || m.HasPassword:
		if !m.HasUserName || password == "" {
			return nil, errors.New("CONNECT needs both a user name and a password, or neither")
		}
	case opt.CertificateLogin && certified != "":
		c.client.user, c.client.vhost = certified, cmp.Or(c.mappedVHost(certified), opt.VHost)
		c.client.certificateLogin = true
		c.base.SetLoginVHost(c.client.vhost)
		user, _, err := auth.Authenticate(c.base, "EXTERNAL", "")
		return user, err
	case opt.AnonymousUser == "":
		return nil, errors.New("no credentials provided, and mqtt.allow_anonymous is off")
	default:
		name, password = opt.AnonymousUser, opt.AnonymousPassword
	}
	// As in RabbitMQ, vhost:user takes precedence over the mappings unless the client has a certificate.
	vhost := c.mappedVHost(certified)
	if i := strings.LastIndexByte(name, ':'); i >= 0 && !opt.IgnoreColons && (vhost == "" || certified == "") {
		c.client.vhost, name = name[:i], name[i+1:]
	} else {
		c.client.vhost = cmp.Or(vhost, opt.VHost)
	}
	c.client.user = name
	c.base.SetLoginVHost(c.client.vhost)
	return auth.Login(c.base, name, password)
}

// mappedVHost returns the virtual host that a global parameter assigns to the name in the client's certificate or to
// the listener's port, or "" if there is none.
func (c *conn) mappedVHost(certified string) string {
	lookUp := func(parameter, key string) string {
		if key == "" {
			return ""
		}
		p, err := c.srv.opt.Broker.Parameters.GetGlobal(parameter)
		if err != nil {
			return ""
		}
		return c.srv.vhostMappings.lookUp(parameter, p.Value, key)
	}
	_, port, _ := net.SplitHostPort(c.base.LocalAddr().String()) // a pipe has no port
	return cmp.Or(lookUp("mqtt_default_vhosts", certified), lookUp("mqtt_port_to_vhost_mapping", port))
}
