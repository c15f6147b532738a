package frontend

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/gobwas/ws"

	"github.com/leveretmq/leveret/internal/locality"
)

// This file has the opening handshake of WebSocket (RFC 6455, section 4).

// WebSocket configures the WebSocket endpoint of a protocol.
type WebSocket struct {
	// Path is the endpoint's URL path. The default is "/ws".
	Path string
	// AllowOrigins lists the origins of the web pages that may connect, such as "https://app.example.com". "*" stands
	// for every origin. If the list is empty, every page may connect, but one from a foreign origin has to know a
	// password: see pageTrust.
	AllowOrigins []string
	// BinaryOnly closes a connection that sends a text message. The protocol sets it.
	BinaryOnly bool
}

// WebSocketRequest is what a protocol needs from the client's HTTP request.
type WebSocketRequest struct {
	Subprotocol string // the selected one; may be empty unless one is required
	// User and Password are the credentials of the Authorization header, if HasBasicAuth is true. It is false for a
	// page from a foreign origin, because a browser adds the credentials that it has stored to any page's request.
	User, Password string
	HasBasicAuth   bool
}

// ErrWebSocket is wrapped by the error of a refused WebSocket handshake, and of a frame that violates RFC 6455.
var ErrWebSocket = errors.New("WebSocket error")

const (
	// maxRequestBytes limits the request line and headers together. Browsers include the cookies of the host.
	maxRequestBytes = 32 << 10
	// farewellTimeout limits each of the two waits for a client to read an HTTP error or a close frame.
	farewellTimeout = time.Second
)

// refusal is the HTTP response to a request that is not upgraded.
type refusal struct {
	status int
	text   string
}

func (r *refusal) Error() string { return r.text }

func refuse(status int, format string, args ...any) *refusal {
	return &refusal{status, fmt.Sprintf(format, args...)}
}

func (r *refusal) response() []byte {
	extra := "Connection: close\r\n"
	switch r.status {
	case http.StatusUpgradeRequired:
		extra = "Connection: Upgrade, close\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
	case http.StatusMethodNotAllowed:
		extra += "Allow: GET\r\n"
	}
	return fmt.Appendf(nil, "HTTP/1.1 %d %s\r\n%sContent-Type: text/plain; charset=utf-8\r\n"+
		"X-Content-Type-Options: nosniff\r\nContent-Length: %d\r\n\r\n%s\n",
		r.status, http.StatusText(r.status), extra, len(r.text)+1, r.text)
}

// UpgradeWebSocket reads the client's HTTP request and responds to it. Handler.Serve calls it first.
// Timeouts.Handshake applies. It selects the first of
// subprotocols that the client offers, and refuses a client that offers none of them if required is true.
//
// Afterwards the Socket yields the payload of the client's messages as one byte stream, and handles control frames
// itself. The protocol must put a header before each message that it sends: see AppendWebSocketHeader. After an
// error the client has got its response, and the protocol must close the connection without writing.
func (c *Conn) UpgradeWebSocket(o *WebSocket, subprotocols []string, required bool) (WebSocketRequest, error) {
	u := upgrade{opt: o, subprotocols: subprotocols, required: required}
	var response []byte
	head, early, err := readRequest(c.in)
	if err == nil {
		response, err = u.respond(head)
	}
	if r, ok := errors.AsType[*refusal](err); ok {
		c.send(r.response())
		c.linger()
		err = fmt.Errorf("%w: handshake refused with HTTP status %d: %s", ErrWebSocket, r.status, r.text)
	}
	if err != nil {
		return WebSocketRequest{}, err
	}
	c.send(response)
	c.in.ws = &webSocket{conn: c, page: u.page, binaryOnly: o.BinaryOnly,
		from: locality.OfRequest(c.place(), u.host, u.header, u.page.foreign == "")}
	if len(early) > 0 {
		c.in.ws.early = bytes.Clone(early)
	}
	return u.request, nil
}

// IsWebSocket reports whether UpgradeWebSocket has succeeded. Other goroutines may call it once the reader has
// passed the connection to them.
func (c *Conn) IsWebSocket() bool { return c.in.ws != nil }

func (c *Conn) send(b []byte) {
	s := c.out.Lock()
	s.Extend(append(s.Bytes(), b...))
	c.out.UnlockBuffered()
	c.out.Flush()
}

// linger lets the client read the last output. Closing a socket with unread input resets it, which may destroy that
// output, so linger discards input until the client closes its side.
func (c *Conn) linger() {
	c.DisableReset()
	if !c.out.WaitDrained(0, farewellTimeout) || !c.closeWrite(farewellTimeout) {
		return
	}
	c.in.suspendWakeups()
	defer c.in.resumeWakeups()
	c.nc.SetReadDeadline(time.Now().Add(farewellTimeout))
	_, _ = io.CopyN(io.Discard, c.nc, 1<<20) // the connection ends, whatever the result is
}

// readRequest reads an HTTP request up to the empty line. early is what has arrived after that line.
func readRequest(s *Socket) (head, early []byte, err error) {
	if err := s.Wait(); err != nil {
		return nil, nil, err
	}
	for b := make([]byte, 0, 1024); len(b) < maxRequestBytes; {
		b = slices.Grow(b, 1)
		n, err := s.Read(b[len(b):min(cap(b), maxRequestBytes)])
		if err != nil && err != ErrIdle {
			return nil, nil, err
		}
		b = b[:len(b)+n]
		if len(b) > 0 && (b[0] < 'A' || b[0] > 'Z') { // such as MQTT or TLS, which would never send an empty line
			return nil, nil, errNotHTTP
		}
		for i := len(b) - n; i < len(b); i++ {
			if b[i] == '\n' && (b[i-1] == '\n' || b[i-1] == '\r' && b[i-2] == '\n') { // b[0] is a letter
				return b[:i+1], b[i+1:], nil
			}
		}
	}
	return nil, nil, refuse(http.StatusRequestHeaderFieldsTooLarge, "the request exceeds %d bytes", maxRequestBytes)
}

var errNotHTTP = refuse(http.StatusBadRequest,
	"not an HTTP request; this port expects WebSocket, so check the client's port and URL scheme (ws or wss)")

// upgrade is the state of one handshake.
type upgrade struct {
	opt          *WebSocket
	subprotocols []string
	required     bool

	host, authorization string
	header              http.Header // Origin, and the headers of proxies
	request             WebSocketRequest
	page                pageTrust
}

// respond returns the response that accepts the request, or a *refusal.
func (u *upgrade) respond(head []byte) ([]byte, error) {
	var response bytes.Buffer
	_, err := ws.Upgrader{
		OnRequest: u.checkPath, OnHeader: u.noteHeader, ProtocolCustom: u.noteSubprotocols,
		OnHost:          func(host []byte) error { u.host = string(host); return nil },
		OnBeforeUpgrade: u.accept,
	}.Upgrade(struct {
		io.Reader
		io.Writer
	}{bytes.NewReader(head), &response})
	if _, refused := errors.AsType[*refusal](err); refused || err == nil {
		return response.Bytes(), err
	}
	switch err {
	case ws.ErrHandshakeBadMethod:
		return nil, refuse(http.StatusMethodNotAllowed, "a WebSocket handshake must use the method GET")
	case ws.ErrHandshakeBadUpgrade, ws.ErrHandshakeBadConnection, ws.ErrHandshakeBadProtocol:
		return nil, refuse(http.StatusUpgradeRequired, "this endpoint accepts only WebSocket connections over "+
			"HTTP/1.1; a reverse proxy must forward the Upgrade and Connection headers")
	case ws.ErrHandshakeUpgradeRequired:
		return nil, refuse(http.StatusUpgradeRequired, "only WebSocket version 13 is supported")
	case ws.ErrMalformedRequest:
		return nil, errNotHTTP
	}
	return nil, refuse(http.StatusBadRequest, "%v", err)
}

// checkPath ignores the query and a trailing slash, as RabbitMQ does.
func (u *upgrade) checkPath(target []byte) error {
	path := cmp.Or(u.opt.Path, "/ws")
	parsed, err := url.ParseRequestURI(string(target))
	if err != nil || strings.Trim(parsed.Path, "/") != strings.Trim(path, "/") {
		asked, _, _ := bytes.Cut(target, []byte("?")) // the query may hold a secret
		return refuse(http.StatusNotFound, "unknown path %.100q; the WebSocket endpoint is %s", asked, path)
	}
	return nil
}

func (u *upgrade) noteHeader(key, value []byte) error {
	switch name := string(key); { // in canonical form
	case name == "Origin" || locality.IsProxyHeader(name):
		if u.header == nil {
			u.header = http.Header{}
		}
		u.header.Add(name, string(value))
	case name == "Authorization":
		u.authorization = string(value)
	}
	return nil
}

// noteSubprotocols is called for each Sec-WebSocket-Protocol header. It leaves the response's header to accept,
// because a later header may offer a better subprotocol.
func (u *upgrade) noteSubprotocols(list []byte) (selected string, ok bool) {
	for name := range strings.SplitSeq(string(list), ",") {
		i := slices.Index(u.subprotocols, strings.TrimSpace(name))
		if i >= 0 && !slices.Contains(u.subprotocols[:i], u.request.Subprotocol) {
			u.request.Subprotocol = u.subprotocols[i]
		}
	}
	return "", true
}

// accept decides on a well-formed handshake, and returns the additional headers of the response.
func (u *upgrade) accept() (_ ws.HandshakeHeader, err error) {
	if u.page, err = u.opt.checkOrigin(u.header["Origin"], u.host); err != nil {
		return nil, err
	}
	if r := &u.request; u.authorization != "" && !u.page.crossSite {
		header := http.Request{Header: http.Header{"Authorization": {u.authorization}}}
		r.User, r.Password, r.HasBasicAuth = header.BasicAuth()
	}
	switch {
	case u.request.Subprotocol != "":
		return ws.HandshakeHeaderString("Sec-WebSocket-Protocol: " + u.request.Subprotocol + "\r\n"), nil
	case u.required:
		return nil, refuse(http.StatusBadRequest, "the Sec-WebSocket-Protocol header must offer one of: %s",
			strings.Join(u.subprotocols, ", "))
	}
	return nil, nil
}
