package frontend

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/wstest"
)

// bareConn returns a Conn without a broker or a handler.
func bareConn(t testing.TB, nc net.Conn) *Conn {
	a := &Acceptor{ctx: context.Background()}
	a.segments.New = func() any { return new(Segment) }
	c := &Conn{acceptor: a, nc: nc}
	c.in, _ = newTestSocket(nc)
	c.out = newWriter(nc, &a.segments, new(broker.Budget), func([]byte) int { return 0 })
	c.in.flush = c.out.Flush
	t.Cleanup(c.out.Close)
	return c
}

// handshake is the outcome of a handshake on both sides.
type handshake struct {
	server  *Conn
	request WebSocketRequest
	err     error
	client  *wstest.Conn
	status  int
	body    string
}

// sendHandshake sends request to a server that prefers the subprotocol "v2" to "v1".
func sendHandshake(t *testing.T, o WebSocket, required bool, request string) handshake {
	t.Helper()
	near, far := loopback(t)
	h, done := handshake{server: bareConn(t, near), status: http.StatusSwitchingProtocols}, make(chan error)
	go func() { // ends with the response
		_, err := io.WriteString(far, request)
		if err == nil {
			h.client, err = wstest.ReadResponse(far, wstest.Options{})
		}
		done <- err
	}()
	h.request, h.err = h.server.UpgradeWebSocket(&o, []string{"v2", "v1"}, required)
	err := <-done
	if refused, ok := errors.AsType[*wstest.StatusError](err); ok {
		h.status, h.body = refused.Status, refused.Body
	} else if err != nil {
		t.Fatal(err)
	}
	if (err == nil) != (h.err == nil) || (err == nil) != h.server.IsWebSocket() {
		t.Fatalf("the client got %v, but the server %v", err, h.err)
	}
	return h
}

var plainHandshake = wstest.Options{}.Request("broker")

func withHeaders(lines ...string) string {
	return strings.TrimSuffix(plainHandshake, "\r\n") + strings.Join(lines, "\r\n") + "\r\n\r\n"
}

func TestWebSocketHandshake(t *testing.T) {
	replace := func(old, with string) string { return strings.Replace(plainHandshake, old, with, 1) }
	padding := func(size int) string {
		return withHeaders("Cookie: " + strings.Repeat("c", size-len(withHeaders("Cookie: "))))
	}
	for name, c := range map[string]struct {
		request, path string
		status        int
		body          string
	}{
		"query":             {replace("/ws", "/ws/?token=a"), "", 101, ""},
		"configured path":   {replace("/ws", "/a/b"), "/a/b", 101, ""},
		"root path":         {replace("/ws", "/"), "/", 101, ""},
		"Firefox":           {replace("Connection: Upgrade", "connection: keep-alive, Upgrade"), "", 101, ""},
		"largest":           {padding(maxRequestBytes), "", 101, ""},
		"too large":         {padding(maxRequestBytes + 1), "", 431, "exceeds 32768 bytes"},
		"other path":        {replace("/ws", "/mqtt?token=a"), "", 404, `"/mqtt"; the WebSocket endpoint is /ws`},
		"plain HTTP":        {"GET /ws HTTP/1.1\r\nHost: a\r\n\r\n", "", 426, "only WebSocket connections"},
		"HTTP/1.0":          {replace("1.1", "1.0"), "", 426, "reverse proxy"},
		"old version":       {replace("Version: 13", "Version: 8"), "", 426, "version 13"},
		"POST":              {replace("GET", "POST") + "body", "", 405, "GET"},
		"short key":         {replace("==", ""), "", 400, "Sec-WebSocket-Key"},
		"two origins":       {withHeaders("Origin: a", "Origin: b"), "", 400, "Origin"},
		"MQTT without HTTP": {"\x10\x0c\x00\x04MQTT", "", 400, "not an HTTP request"},
		"STOMP":             {"CONNECT\nhost:/\n\n\x00", "", 400, "not an HTTP request"},
	} {
		t.Run(name, func(t *testing.T) {
			h := sendHandshake(t, WebSocket{Path: c.path}, false, c.request)
			if h.status != c.status || !strings.Contains(h.body, c.body) {
				t.Errorf("got %d %q, want %d %q", h.status, h.body, c.status, c.body)
			}
			if h.err != nil && !errors.Is(h.err, ErrWebSocket) {
				t.Errorf("error %v does not wrap ErrWebSocket", h.err)
			}
		})
	}
}

func TestWebSocketSubprotocol(t *testing.T) {
	const header = "Sec-WebSocket-Protocol: "
	for offer, want := range map[string]string{
		"v1": "v1", "v1, v2": "v2", "v2,v1": "v2", "v3 , v1": "v1", "v1\r\n" + header + "v2": "v2", "v3": "", "": "",
	} {
		h := sendHandshake(t, WebSocket{}, false, withHeaders(header+offer))
		if h.request.Subprotocol != want || h.client.Subprotocol != want {
			t.Errorf("%q: selected %q and sent %q, want %q", offer, h.request.Subprotocol, h.client.Subprotocol, want)
		}
		if h = sendHandshake(t, WebSocket{}, true, withHeaders(header+offer)); (h.status == 400) != (want == "") {
			t.Errorf("%q: status %d although a subprotocol is required", offer, h.status)
		}
	}
}

func TestWebSocketOrigin(t *testing.T) {
	const trusted, sameHost, crossSite, refused = "trusted", "same host", "cross-site", "refused"
	listed := []string{"https://App.example:443/", "http://b.example:8080"}
	for _, c := range []struct {
		allow        []string
		origin, want string
	}{
		{nil, "", trusted},
		{nil, "http://localhost:3000", trusted},
		{nil, "http://app.localhost", trusted},
		{nil, "http://127.0.0.1:8080", trusted},
		{nil, "http://[::1]:8080", trusted},
		{nil, "https://BROKER:8443", sameHost},
		{nil, "https://app.example", crossSite},
		{nil, "http://localhost.example", crossSite},
		{nil, "http://127.0.0.1.example", crossSite},
		{nil, "null", crossSite},
		{nil, "file://", crossSite},
		{listed, "", trusted},
		{listed, "https://app.example", trusted},
		{listed, "http://b.example:8080", trusted},
		{listed, "http://b.example", refused},
		{listed, "http://app.example", refused},
		{listed, "https://app.example.org", refused},
		{listed, "http://localhost", refused},
		{[]string{"*"}, "null", trusted},
	} {
		headers := []string{"Authorization: Basic YW5uOmE6Yg=="} // ann, with the password a:b
		if c.origin != "" {
			headers = append(headers, "Origin: "+c.origin)
		}
		h, got := sendHandshake(t, WebSocket{AllowOrigins: c.allow}, false, withHeaders(headers...)), trusted
		switch {
		case h.status == http.StatusForbidden:
			got = refused
		case h.server.in.ws.page.crossSite:
			got = crossSite
		case h.server.in.ws.page.foreign != "":
			got = sameHost
		}
		var want WebSocketRequest
		if c.want == trusted || c.want == sameHost {
			want = WebSocketRequest{User: "ann", Password: "a:b", HasBasicAuth: true}
		}
		if got != c.want || h.request != want {
			t.Errorf("%+v: %s, with %+v", c, got, h.request)
		}
		if got == crossSite {
			_, err := h.server.login(broker.LoginAttempt{User: "ann", Preauthenticated: true})
			if !errors.Is(err, errCrossSiteCertificate) || !strings.Contains(err.Error(), c.origin) {
				t.Errorf("%+v: a certificate login returned %v", c, err)
			}
		}
	}
}

func TestWebSocketHandshakeTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		c, deadline, errLate := bareConn(t, near), time.Now().Add(time.Second), errors.New("late")
		c.in.onWakeup = func() (time.Time, error) {
			if time.Now().Before(deadline) {
				return deadline, nil
			}
			return deadline, errLate
		}
		c.in.Wake()
		go io.WriteString(far, plainHandshake[:30]) // ends when the server has read it
		if _, err := c.UpgradeWebSocket(&WebSocket{}, nil, false); err != errLate {
			t.Errorf("got %v, want the error of the wake-up", err)
		}
	})
}

func TestWebSocketFramesWithRequest(t *testing.T) {
	h := sendHandshake(t, WebSocket{}, false, plainHandshake+string(wstest.Frame(fin|binaryOp, []byte("ab"))))
	for _, want := range []byte("ab") {
		b := make([]byte, 1)
		if err := h.server.in.Wait(); err != nil { // the socket itself is empty
			t.Fatal(err)
		}
		if _, err := h.server.in.Read(b); err != nil || b[0] != want {
			t.Fatalf("read %q, %v, want %q", b, err, want)
		}
	}
}

// A ping must not leave an idle connection waiting with a read buffer. Below TLS, Wait consumes the first byte.
func TestWebSocketStaysColdAfterPing(t *testing.T) {
	secure, far := tlsPipe(t)
	near, plain := loopback(t)
	for server, client := range map[net.Conn]net.Conn{secure.nc: far, near: plain} {
		c, done := bareConn(t, server), make(chan struct{})
		go func() { // ends with the pong
			defer close(done)
			w, err := wstest.Upgrade(client, wstest.Options{})
			if err != nil {
				t.Error(err)
				return
			}
			w.Conn.Write(wstest.Frame(fin|wstest.Ping, []byte("p")))
			if op, payload, err := w.ReadFrame(); op != wstest.Pong || string(payload) != "p" {
				t.Errorf("got frame %d %q, %v, want the pong", op, payload, err)
			}
		}()
		err := c.handshakeTLS(time.Minute)
		if err == nil {
			_, err = c.UpgradeWebSocket(&WebSocket{}, nil, false)
		}
		if c.in.SetBetweenFrames(true); err == nil {
			err = c.in.Wait()
		}
		if err == nil {
			_, err = c.in.Read(make([]byte, 100))
		}
		if err != ErrIdle {
			t.Fatalf("got %v, want ErrIdle", err)
		}
		<-done
		if _, isTLS := client.(*tls.Conn); isTLS {
			go io.Copy(io.Discard, client) // ends when the server closes; a pipe would block its TLS alert
		}
	}
}

func TestWebSocketCloseEndsOutput(t *testing.T) {
	h := sendHandshake(t, WebSocket{}, false, plainHandshake)
	c := h.server
	send := func(text string) { c.send(WrapWebSocket([]byte(text), 0, true)) }
	c.out.suspend() // so that the close frame and the late message share a segment
	send("first")
	c.closeWebSocket()
	send("late")
	c.closeWebSocket()
	c.out.resume()
	c.out.WaitDrained(0, time.Minute)
	send("later")
	if got, err := io.ReadAll(h.client); string(got) != "first" || err != nil || h.client.CloseCode != 1000 {
		t.Errorf("read %q, %v, close status %d", got, err, h.client.CloseCode)
	}
	h.client.Conn.Write(closeFrame(1000, ""))
	if _, err := c.in.Read(make([]byte, 100)); err != io.EOF {
		t.Errorf("the client's close frame returned %v", err)
	}
	c.out.Close()
	if op, payload, err := h.client.ReadFrame(); op != 0 || err != io.EOF {
		t.Errorf("got frame %d %q, %v after the close frame", op, payload, err)
	}
}

func TestWebSocketBoundsUnreadPongs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		c, ping := bareConn(t, near), wstest.Frame(fin|wstest.Ping, make([]byte, 125))
		c.in.ws = &webSocket{conn: c}
		go func() { // ends when the server closes
			for {
				if _, err := far.Write(ping); err != nil {
					return
				}
			}
		}()
		_, err := c.in.Read(make([]byte, 4096))
		if pending := c.out.Pending(); !errors.Is(err, errUnreadPongs) || pending > maxUnsentPongBytes+127 {
			t.Errorf("got %v with %d bytes pending", err, pending)
		}
	})
}

func TestPongDoesNotReplaceHeartbeat(t *testing.T) {
	nc := &scriptedConn{input: wstest.Frame(fin|wstest.Ping, nil), chunk: 100}
	c := bareConn(t, nc)
	c.in.ws = &webSocket{conn: c}
	if _, err := c.in.Read(make([]byte, 100)); err != errEndOfScript {
		t.Fatal(err)
	}
	c.out.WaitDrained(0, time.Minute)
	c.out.sendHeartbeat(func(b []byte) []byte { return append(b, "beat"...) })
	if c.out.WaitDrained(0, time.Minute); nc.output.String() != "\x8a\x00beat" {
		t.Errorf("wrote %q", nc.output.String())
	}
}

func TestWrapWebSocket(t *testing.T) {
	for size, header := range map[int]string{0: "\x82\x00", 125: "\x82\x7d", 126: "\x82\x7e\x00\x7e",
		65535: "\x82\x7e\xff\xff", 65536: "\x82\x7f\x00\x00\x00\x00\x00\x01\x00\x00"} {
		payload := bytes.Repeat([]byte("abc"), size)[:size]
		got := WrapWebSocket(append([]byte("before"), payload...), len("before"), false)
		if string(got) != "before"+header+string(payload) {
			t.Errorf("size %d: got %.20q", size, got)
		}
	}
}
