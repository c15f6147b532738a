package mgmt

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/protocol/frontend"
)

// connectionRow is a row in a list of connections.
type connectionRow struct {
	frontend.ConnectionView
	req   *request
	stats *seriesView // loaded on first use
}

var connectionColumns = []column[*connectionRow]{
	{"name", func(c *connectionRow) any { return c.Name }},
	{"user_provided_name", func(c *connectionRow) any { return c.providedName() }},
	{"user", func(c *connectionRow) any { return c.User }},
	{"user_who_performed_action", func(c *connectionRow) any { return c.User }},
	{"vhost", func(c *connectionRow) any { return c.VHost }},
	{"node", func(c *connectionRow) any { return c.req.srv.nodeName() }},
	{"state", func(c *connectionRow) any { return c.State }},
	{"type", func(*connectionRow) any { return "network" }},
	{"protocol", func(c *connectionRow) any { return c.Protocol }},
	{"container_id", func(c *connectionRow) any { return onlyAMQP10(&c.ConnectionView, c.ContainerID) }},
	{"mqtt", func(c *connectionRow) any { return mqttDetails(c.MQTT) }},
	{"stomp", func(c *connectionRow) any { return stompDetails(c.STOMP) }},
	{"auth_mechanism", func(c *connectionRow) any { return c.Mechanism }},
	{"peer_host", func(c *connectionRow) any { host, _ := peerHostPort(&c.ConnectionView); return host }},
	{"peer_port", func(c *connectionRow) any { _, port := hostPort(c.Peer); return port }},
	{"host", func(c *connectionRow) any { host, _ := hostPort(c.Local); return host }},
	{"port", func(c *connectionRow) any { _, port := hostPort(c.Local); return port }},
	{"connected_at", func(c *connectionRow) any { return c.Since.UnixMilli() }},
	{"channels", func(c *connectionRow) any { return c.Channels }},
	{"channel_max", func(c *connectionRow) any { return int(c.ChannelMax) }},
	{"frame_max", func(c *connectionRow) any { return int64(c.FrameMax) }},
	{"timeout", func(c *connectionRow) any { return int(c.Heartbeat / time.Second) }},
	{"client_properties", func(c *connectionRow) any { return c.Properties }},
	{"recv_oct", func(c *connectionRow) any { return c.Wire.Received }},
	{"recv_oct_details", func(c *connectionRow) any { return c.byteDetails(statReceived) }},
	{"recv_cnt", func(c *connectionRow) any { return c.Wire.Reads }},
	{"send_oct", func(c *connectionRow) any { return c.Wire.Sent }},
	{"send_oct_details", func(c *connectionRow) any { return c.byteDetails(statSent) }},
	{"send_cnt", func(c *connectionRow) any { return c.Wire.Writes }},
	{"send_pend", func(c *connectionRow) any { return c.Wire.Pending }},
	{"ssl", func(c *connectionRow) any { return c.TLS != nil }},
	{"ssl_protocol", func(c *connectionRow) any { return c.tlsField(sslProtocol) }},
	{"ssl_key_exchange", func(c *connectionRow) any { return c.tlsField(func(*tls.ConnectionState) any { return "any" }) }},
	{"ssl_cipher", func(c *connectionRow) any { return c.tlsField(sslCipher) }},
	{"ssl_hash", func(c *connectionRow) any { return c.tlsField(sslHash) }},
	{"peer_cert_subject", func(c *connectionRow) any { return c.tlsField(certSubject) }},
	{"peer_cert_issuer", func(c *connectionRow) any { return c.tlsField(certIssuer) }},
	{"peer_cert_validity", func(c *connectionRow) any { return c.tlsField(certValidity) }},
	{"garbage_collection", func(*connectionRow) any { return placeholderGC }},
	{"reductions", func(*connectionRow) any { return 0 }},
	{"reductions_details", func(c *connectionRow) any { return c.byteDetails() }},
}

// providedName returns the client-provided connection name, or absent.
func (c *connectionRow) providedName() any {
	if name, ok := c.Properties.Get("connection_name"); ok {
		return name
	}
	return absent{}
}

// alias lets name filters match the client-provided name, because the connection's own name
// consists only of addresses.
func (c *connectionRow) alias() string { return clientName(&c.ConnectionView) }

// clientName returns the client-provided name of a connection, or else its container ID or MQTT client ID, or else the
// connection's own name.
func clientName(c *frontend.ConnectionView) string {
	if v, ok := c.Properties.Get("connection_name"); ok {
		if name, ok := v.(string); ok && name != "" {
			return name
		}
	}
	if c.MQTT != nil {
		return c.MQTT.ClientID
	}
	return cmp.Or(c.ContainerID, c.Name)
}

func (c *connectionRow) byteDetails(counters ...int) any {
	if c.stats == nil {
		p := c.req.seriesView(seriesKey{seriesConnection, 0, c.Name}, wireVector(c.Wire))
		c.stats = &p
	}
	return c.stats.details(c.stats.opts.data, counters...)
}

// tlsField applies get to the TLS state. It returns nil for a connection without TLS.
func (c *connectionRow) tlsField(get func(*tls.ConnectionState) any) any {
	if c.TLS == nil {
		return nil
	}
	return get(c.TLS)
}

// sslProtocol returns the TLS version in Erlang's notation, such as tlsv1.3.
func sslProtocol(s *tls.ConnectionState) any {
	return strings.Replace(strings.ToLower(tls.VersionName(s.Version)), "tls ", "tlsv", 1)
}

// sslCipher and sslHash return the parts of a cipher suite name such as TLS_AES_128_GCM_SHA256.
func sslCipher(s *tls.ConnectionState) any {
	name, _ := cipherAndHash(s)
	return name
}

func sslHash(s *tls.ConnectionState) any {
	_, hash := cipherAndHash(s)
	return hash
}

func cipherAndHash(s *tls.ConnectionState) (cipher, hash string) {
	name := strings.ToLower(strings.TrimPrefix(tls.CipherSuiteName(s.CipherSuite), "TLS_"))
	if _, after, ok := strings.Cut(name, "_with_"); ok {
		name = after
	}
	i := strings.LastIndexByte(name, '_')
	return name[:max(i, 0)], name[i+1:]
}

func certSubject(s *tls.ConnectionState) any {
	if len(s.PeerCertificates) == 0 {
		return nil
	}
	return s.PeerCertificates[0].Subject.String()
}

func certIssuer(s *tls.ConnectionState) any {
	if len(s.PeerCertificates) == 0 {
		return nil
	}
	return s.PeerCertificates[0].Issuer.String()
}

func certValidity(s *tls.ConnectionState) any {
	if len(s.PeerCertificates) == 0 {
		return nil
	}
	c := s.PeerCertificates[0]
	return fmt.Sprintf("%s - %s", c.NotBefore.UTC().Format(time.RFC3339), c.NotAfter.UTC().Format(time.RFC3339))
}

// connectionRows returns the local connections that match the path and that the user may see.
func (c *request) connectionRows() []*connectionRow {
	vhost, byVHost := c.vars["vhost"]
	user, byUser := c.vars["user"]
	var all []*connectionRow
	for _, v := range c.srv.opt.Clients.Connections() {
		if c.canSeeUser(v.User) && (!byVHost || v.VHost == vhost) && (!byUser || v.User == user) {
			all = append(all, &connectionRow{ConnectionView: v, req: c})
		}
	}
	return all
}

func (c *request) connections() error { return respondPage(c, connectionColumns, c.connectionRows()) }

func (c *request) vhostConnections() error {
	if err := c.checkVHost(); err != nil {
		return err
	}
	return respondRows(c, connectionColumns, c.connectionRows())
}

// findConnection returns the connection in the path. As in RabbitMQ, another user's connection
// yields 401 instead of 404.
func (c *request) findConnection() (*connectionRow, error) {
	v := c.srv.opt.Clients.Connection(c.vars["connection"])
	if v == nil {
		return nil, notFound()
	}
	if !c.canSeeUser(v.User) {
		return nil, notAuthorised("User not authorised to access object")
	}
	return &connectionRow{ConnectionView: *v, req: c}, nil
}

func (c *request) getConnection() error {
	v, err := c.findConnection()
	if err != nil {
		return err
	}
	return respondRow(c, connectionColumns, v)
}

// closeConnection closes a connection. Administrators may close any connection, and other users
// only their own.
func (c *request) closeConnection() error {
	v, err := c.findConnection()
	if err != nil {
		return err
	}
	if !c.isAdmin() && v.User != c.user.Name() {
		return notAuthorised("User not authorised to access object")
	}
	c.srv.opt.Clients.CloseConnection(v.Name, c.closeReason())
	return c.respondNoContent()
}

// closeReason returns the reason that is sent to the client.
func (c *request) closeReason() string {
	if r := c.r.Header.Get("X-Reason"); r != "" {
		return r
	}
	return "Closed via management plugin"
}

func (c *request) userConnections() error {
	if !c.canSeeUser(c.vars["user"]) {
		return notAuthorised("User not authorised to access object")
	}
	return c.connections()
}

func (c *request) closeUserConnections() error {
	if !c.isAdmin() && c.vars["user"] != c.user.Name() {
		return notAuthorised("User not authorised to access object")
	}
	for _, v := range c.connectionRows() {
		c.srv.opt.Clients.CloseConnection(v.Name, c.closeReason())
	}
	return c.respondNoContent()
}

func (c *request) connectionChannels() error {
	v, err := c.findConnection()
	if err != nil {
		return err
	}
	return respondPage(c, channelColumns, slices.DeleteFunc(c.channelRows(), func(ch *channelRow) bool {
		return ch.Connection.Name != v.Name
	}))
}

// hostPort splits a TCP address. It returns zero values for other addresses.
func hostPort(a net.Addr) (host string, port int) {
	if t, ok := a.(*net.TCPAddr); ok {
		return t.IP.String(), t.Port
	}
	return "", 0
}

// peerHostPort returns the client's host name, or else its address, and its port.
func peerHostPort(c *frontend.ConnectionView) (host, port any) {
	host, port = hostPort(c.Peer)
	if c.PeerHost != "" {
		host = c.PeerHost
	}
	return host, port
}
