package streamproto

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// reportedVersion is the RabbitMQ version in the server properties. It does not follow the
// compatibility level, because client libraries use it to decide which commands exist.
const reportedVersion = "4.3.0"

// peer is what the server knows about a client.
type peer struct {
	properties wire.Properties
	mechanism  string
	user       *broker.User // nil before the login
	vhost      string
}

// tuning holds the values of the client's Tune frame.
type tuning struct {
	done      bool
	frameMax  uint32 // 0 means no limit
	heartbeat time.Duration
}

// handshakeCommands holds the handlers for a connection that is not open yet.
var handshakeCommands = map[wire.Key]func(*conn, *wire.Request) error{
	wire.PeerProperties:   (*conn).peerProperties,
	wire.SASLHandshake:    (*conn).saslHandshake,
	wire.SASLAuthenticate: (*conn).authenticate,
	wire.Tune:             (*conn).tune,
	wire.Open:             (*conn).open,
	wire.Close:            (*conn).closeByClient,
}

var (
	errNotAuthenticated = errors.New("the client has not authenticated")
	errRepeated         = errors.New("the handshake has already passed this step")
)

func (c *conn) peerProperties(r *wire.Request) error {
	c.peer.properties = r.Properties
	properties := wire.Properties{{Key: "version", Value: reportedVersion}}
	for _, f := range c.srv.opt.Broker.ServerProperties() {
		if value, ok := f.Value.(string); ok && f.Name != "version" {
			properties = append(properties, wire.Property{Key: f.Name, Value: value})
		}
	}
	c.respond(r, wire.OK, func(f wire.Frame) wire.Frame { return f.Properties(properties) })
	return nil
}

func (c *conn) saslHandshake(r *wire.Request) error {
	c.respond(r, wire.OK, func(f wire.Frame) wire.Frame { return f.Texts(c.srv.auth.Offered(c.base)) })
	return nil
}

func (c *conn) authenticate(r *wire.Request) error {
	if c.peer.user != nil {
		return errBadFrame(r.Key, errRepeated)
	}
	if !slices.Contains(c.srv.auth.Offered(c.base), r.Name) {
		return c.refuse(r, wire.SASLMechanismNotSupported, errors.New("the mechanism is not enabled"), "mechanism", r.Name)
	}
	// The connection has no heartbeats yet, so the reader itself may wait for a backend.
	user, name, err := c.srv.auth.Authenticate(c.base, r.Name, r.SASLData)
	if err != nil {
		return c.refuse(r, loginCode(err), err, "mechanism", r.Name, "user", name)
	}
	opt := &c.srv.opt
	c.peer.user, c.peer.mechanism = user, r.Name
	c.log = c.log.With("user", user.Name())
	c.respond(r, wire.OK, nil)
	c.send(wire.Tune, func(f wire.Frame) wire.Frame {
		return f.Uint32(uint32(opt.FrameMax)).Uint32(uint32(opt.Heartbeat / time.Second))
	})
	return nil
}

// loginCode returns the response code for an error of frontend.Authenticator.
func loginCode(err error) wire.Code {
	if _, malformed := errors.AsType[*message.Error](err); malformed {
		return wire.SASLError
	}
	if errors.Is(err, broker.ErrLoopback) {
		return wire.AuthenticationLoopback
	}
	return wire.AuthenticationFailure
}

// refuse responds to a failed login, and returns the error that closes the connection.
func (c *conn) refuse(r *wire.Request, code wire.Code, cause error, attrs ...any) error {
	c.log.Error("stream connection refused", append(attrs, "code", code.String(), "err", cause)...)
	if r.Key == wire.Open {
		c.respond(r, code, func(f wire.Frame) wire.Frame { return f.Properties(nil) })
	} else {
		c.respond(r, code, nil)
	}
	c.base.RefuseLogin()
	return frontend.ErrRefused
}

// tune accepts the client's choices. Some clients send Open without waiting for Tune, so it may also
// arrive when the connection is open.
func (c *conn) tune(r *wire.Request) error {
	switch {
	case c.peer.user == nil:
		return errBadFrame(r.Key, errNotAuthenticated)
	case c.tuned.done:
		return errBadFrame(r.Key, errRepeated)
	}
	t := tuning{done: true, frameMax: r.FrameMax, heartbeat: time.Duration(r.Heartbeat) * time.Second}
	if ours := uint32(c.srv.opt.FrameMax); ours > 0 {
		t.frameMax = min(cmp.Or(t.frameMax, ours), ours)
	}
	c.mu.Lock()
	c.tuned = t
	c.mu.Unlock()
	c.base.SetHeartbeats(t.heartbeat, t.heartbeat, wire.AppendHeartbeat)
	return nil
}

// entryBytesLimit returns limit, or less if that many bytes of entries would not fit in a frame of the
// negotiated size.
func (c *conn) entryBytesLimit(limit int) int {
	if c.tuned.frameMax == 0 {
		return limit
	}
	return int(min(int64(limit), int64(max(c.tuned.frameMax, maxHandshakeFrame))-wire.DeliverOverhead))
}

func (c *conn) open(r *wire.Request) error {
	if c.peer.user == nil {
		return errBadFrame(r.Key, errNotAuthenticated)
	}
	session, err := c.base.OpenSession(c.peer.user, r.Name)
	if err != nil {
		return c.refuse(r, wire.VirtualHostAccessFailure, err, "vhost", r.Name)
	}
	c.session, c.peer.vhost, c.log = session, r.Name, c.log.With("vhost", r.Name)
	c.asksBackend = session.AsksBackend()
	c.base.MarkOpen()
	own := c.ownAddress()
	c.respond(r, wire.OK, func(f wire.Frame) wire.Frame {
		return f.Properties(wire.Properties{
			{Key: "advertised_host", Value: own.Host}, {Key: "advertised_port", Value: strconv.Itoa(own.Port)},
		})
	})
	c.log.Info("stream connection opened", "connection_name", c.peer.properties.Get("connection_name"))
	return nil
}

// ownAddress returns the address that this node advertises on the connection.
func (c *conn) ownAddress() Address {
	a := c.srv.Advertised(c.srv.opt.Advertised)
	if c.base.IsTLS() {
		a = c.srv.opt.AdvertisedTLS
	}
	if local, ok := c.base.LocalAddr().(*net.TCPAddr); ok {
		a.Host, a.Port = cmp.Or(a.Host, local.IP.String()), cmp.Or(a.Port, local.Port)
	}
	return a
}

// reauthenticate handles SASLAuthenticate on an open connection, with which a client replaces a token
// before it expires. A failure closes the connection.
func (c *conn) reauthenticate(r *wire.Request) error {
	if r.Name != c.peer.mechanism {
		return c.refuse(r, wire.SASLCannotChangeMechanism, errors.New("the mechanism cannot change"), "mechanism", r.Name)
	}
	if c.renewed != nil { // secrets apply in order
		if err := c.awaitClosed(c.renewed); err != nil {
			return err
		}
	}
	var code wire.Code
	var cause error
	done := c.base.StartRenewal(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, commandTimeout)
		defer cancel()
		code, cause = c.renew(ctx, r.SASLData)
	})
	c.renewed = done
	c.deferred.Add([]lane{{kind: secretLane}}, len(r.SASLData),
		func(*broker.Preauthorization) (func(context.Context), error) {
			if !frontend.IsDone(done) {
				return func(context.Context) { <-done }, nil
			}
			if c.appendStaged(); cause != nil {
				return nil, c.refuse(r, code, cause)
			}
			c.log.Info("stream connection has updated its secret")
			c.respond(r, wire.OK, nil)
			return nil, c.recheckAccess()
		})
	return nil
}

// renew checks a new SASL response, and applies its secret to the session. It may block.
func (c *conn) renew(ctx context.Context, response string) (wire.Code, error) {
	user, _, err := c.srv.auth.Authenticate(c.base, c.peer.mechanism, response)
	if err != nil {
		return loginCode(err), err
	}
	if user.Name() != c.peer.user.Name() {
		return wire.SASLCannotChangeUsername, errors.New("the user name cannot change")
	}
	address, _, _ := strings.Cut(c.base.Name(), " ")
	ip, _, _ := net.SplitHostPort(address) // empty if the transport has no addresses
	if !c.srv.opt.Broker.Auth.CanAccessVHost(ctx, user, c.peer.vhost, ip) {
		return wire.VirtualHostAccessFailure, errors.New("the new secret gives no access to the virtual host")
	}
	if c.peer.mechanism != "PLAIN" { // the other mechanisms have no secret
		return wire.OK, nil
	}
	secret := response[strings.LastIndexByte(response, 0)+1:]
	if err := c.base.Renew(ctx, secret); err != nil {
		return wire.AuthenticationFailure, err
	}
	return wire.OK, nil
}

// announcedCommands are the commands that RabbitMQ lists in its response to ExchangeCommandVersions.
var announcedCommands = []wire.Key{
	wire.DeclarePublisher, wire.Publish, wire.QueryPublisherSequence, wire.DeletePublisher, wire.Subscribe,
	wire.Credit, wire.StoreOffset, wire.QueryOffset, wire.Unsubscribe, wire.Create, wire.Delete, wire.Metadata,
	wire.Close, wire.Heartbeat, wire.Route, wire.Partitions, wire.StreamStats, wire.CreateSuperStream,
	wire.DeleteSuperStream, wire.ResolveOffsetSpec,
}

func (c *conn) exchangeVersions(r *wire.Request) error {
	c.respond(r, wire.OK, func(f wire.Frame) wire.Frame {
		f = f.Count(len(announcedCommands))
		for _, key := range announcedCommands {
			newest := uint16(1)
			if key == wire.Publish {
				newest = 2
			}
			f = f.Uint16(uint16(key)).Uint16(1).Uint16(newest)
		}
		return f
	})
	for _, v := range r.Versions {
		if v.Key == wire.Deliver && v.Min <= 2 && v.Max >= 2 {
			c.deliverVersion.Store(2)
		}
	}
	return nil
}
