package stomp

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// version is a negotiated protocol version, as its header spells it.
type version string

const (
	version10 version = "1.0"
	version11 version = "1.1"
	version12 version = "1.2"
)

var subprotocols = []string{"v12.stomp", "v11.stomp", "v10.stomp"}

// peer is what the server knows about a client.
type peer struct {
	user, vhost, mechanism        string
	version                       version
	implicit                      bool // the client has sent no CONNECT
	sessionID                     string
	sendInterval, receiveInterval time.Duration              // of heart-beats; 0 means none
	httpAuth                      *frontend.WebSocketRequest // nil unless Options.UseHTTPAuth applies
}

// upgrade handles the HTTP request that precedes the first frame over WebSocket.
func (c *conn) upgrade() error {
	opt := &c.srv.opt
	if !c.web {
		return nil
	}
	request, err := c.base.UpgradeWebSocket(&opt.WebSocket, subprotocols, false)
	if opt.WebHTTPAuth {
		c.peer.httpAuth = &request
	}
	return err
}

// connectsImplicitly reports whether the client may leave out CONNECT.
func (c *conn) connectsImplicitly() bool { return c.srv.opt.ImplicitConnect && !c.web }

func (c *conn) handleBeforeLogin(f *wire.Frame) error {
	switch command := string(f.Command); {
	case command == "CONNECT" || command == "STOMP":
		return c.connect(f)
	case !c.connectsImplicitly():
		return refuse("Illegal command", "You must log in using CONNECT first")
	}
	if err := c.connectImplicitly(); err != nil {
		return err
	}
	return c.receive(f)
}

func (c *conn) connectImplicitly() error {
	c.peer.implicit = true
	return c.login(&wire.Frame{}, version10)
}

// connect handles CONNECT.
func (c *conn) connect(f *wire.Frame) error {
	accepted, ok := f.Lookup("accept-version")
	if !ok {
		accepted = string(version10)
	}
	versions := []version{version12, version11, version10}
	offered := strings.Split(accepted, ",")
	i := slices.IndexFunc(versions, func(v version) bool { return slices.Contains(offered, string(v)) })
	if i < 0 {
		return refuse("Version mismatch", "Supported versions are %s\n", supportedVersions)
	}
	if versions[i] == version10 {
		f.TrimValues()
	}
	if err := c.login(f, versions[i]); err != nil {
		return err
	}
	p := &c.peer
	c.sendFrame("CONNECTED", "", c.srv.serverHeader(), [2]string{"session", p.sessionID},
		[2]string{"heart-beat", fmt.Sprintf("%d,%d", p.sendInterval.Milliseconds(), p.receiveInterval.Milliseconds())},
		[2]string{"version", string(p.version)})
	return nil
}

func (s *Server) serverHeader() (header [2]string) {
	if s.opt.HideServerInfo {
		return header
	}
	properties := s.opt.Broker.ServerProperties()
	product, _ := properties.Get("product")
	version, _ := properties.Get("version")
	return [2]string{"server", fmt.Sprintf("%s/%s", product, version)}
}

// login opens the connection with the headers of CONNECT.
func (c *conn) login(f *wire.Frame, v version) (err error) {
	p := &c.peer
	heartbeats, ok := f.Lookup("heart-beat")
	if !ok {
		heartbeats = "0,0"
	}
	if p.sendInterval, p.receiveInterval, err = parseHeartbeat(heartbeats); err != nil {
		return err
	}
	if p.vhost, ok = f.Lookup("host"); !ok {
		p.vhost = c.srv.opt.VHost
	}
	c.base.SetLoginVHost(p.vhost)
	user, err := c.authenticate(f)
	if err != nil {
		return err
	}
	c.base.SetVersion(string(v))
	session, err := c.base.OpenSession(user, p.vhost)
	if err != nil {
		e := fatal("Bad CONNECT", "Virtual host '%s' access denied", clip(p.vhost))
		e.cause = err
		return e
	}
	if err := session.CheckChannelLimit(); err != nil { // RabbitMQ opens a channel for each connection
		session.Close()
		return err
	}
	p.version, p.sessionID, p.httpAuth = v, randomName("session"), nil
	c.open(session)
	return nil
}

// authenticate selects the client's credentials and checks them.
func (c *conn) authenticate(f *wire.Frame) (user *broker.User, err error) {
	opt, p := &c.srv.opt, &c.peer
	name, named := f.Lookup("login")
	password, hasPassword := f.Lookup("passcode")
	if r := p.httpAuth; r != nil {
		name, named, password, hasPassword = r.User, r.HasBasicAuth, r.Password, r.HasBasicAuth
	}
	if !named {
		name = opt.AnonymousUser
	}
	if !hasPassword {
		password = opt.AnonymousPassword
	}
	switch {
	case !named && p.httpAuth == nil && opt.CertificateLogin && c.base.HasCertificate():
		p.mechanism = "EXTERNAL"
		user, name, err = c.srv.auth.Authenticate(c.base, p.mechanism, "")
	case !named && name == "":
		return nil, fatal("Bad CONNECT", "Missing login or passcode header(s)")
	default:
		p.mechanism = "PLAIN"
		user, err = c.srv.auth.Login(c.base, name, password)
	}
	if p.user = clip(name); err != nil {
		return nil, c.refuseLogin(err)
	}
	p.user = user.Name()
	return user, nil
}

// refuseLogin returns the error for a failed login, after a delay that slows down password guessing.
func (c *conn) refuseLogin(cause error) error {
	c.base.RefuseLogin()
	e := fatal("Bad CONNECT", "Access refused for user '%s'", c.peer.user)
	if e.cause = cause; errors.Is(cause, broker.ErrLoopback) {
		e.detail = "non-loopback access denied"
	}
	return e
}

func (c *conn) open(session *broker.Session) {
	if c.session = session; session.AsksBackend() {
		c.deferred = frontend.NewDeferred[lane](c.base, c.flush)
	}
	// Every SEND is confirmed, because the client may later ask for a receipt for DISCONNECT.
	c.publisher = session.NewProtocolPublisher(broker.ProtocolSTOMP, 1, c)
	c.publisher.RequireQueues()
	c.publisher.CountAsChannel()
	c.confirmer = c.out.NewConfirmer(c.publisher, c.confirmLocked)
	c.base.SetHeartbeats(c.peer.sendInterval, c.peer.receiveInterval, c.appendHeartbeat)
	c.base.CountChannelOpened()
	c.base.MarkOpen()
	c.base.Log(slog.LevelInfo, "accepting STOMP connection", nil)
}

// guidName formats 16 bytes as RabbitMQ does in the names that it generates.
func guidName(prefix string, id [16]byte) string {
	return prefix + "-" + base64.RawURLEncoding.EncodeToString(id[:])
}

func randomName(prefix string) string {
	var id [16]byte
	rand.Read(id[:]) // never fails
	return guidName(prefix, id)
}

// parseHeartbeat returns the intervals for a client's heart-beat header. Like RabbitMQ, the server accepts what the
// client asks for, rounded down to whole seconds but not to 0.
func parseHeartbeat(value string) (send, receive time.Duration, err error) {
	interval := func(text string) time.Duration {
		ms, ok := wire.ParseInt([]byte(text))
		if !ok {
			err = errBadValue("heart-beat", value, "two numbers of milliseconds, such as 10000,10000")
		}
		if ms <= 0 {
			return 0
		}
		return time.Duration(max(min(ms, math.MaxInt32)/1000, 1)) * time.Second
	}
	clientSends, clientWants, _ := strings.Cut(value, ",")
	send, receive = interval(clientWants), interval(clientSends)
	return send, receive, err
}
