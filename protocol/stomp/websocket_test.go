package stomp

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/gobwas/ws"
)

type webClient struct {
	t  *testing.T
	nc net.Conn
	r  *bufio.Reader
}

// dialWeb upgrades a connection. headers are further lines of the request.
func dialWeb(t *testing.T, n *node, headers string) *webClient {
	nc, server := net.Pipe()
	t.Cleanup(func() { nc.Close() })
	n.WebAcceptor.ServeConn(server)
	c := &webClient{t, nc, bufio.NewReader(nc)}
	go io.WriteString(nc, "GET /ws HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"+
		"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"+
		"Sec-WebSocket-Protocol: v10.stomp, v12.stomp\r\n"+headers+"\r\n")
	if r, err := http.ReadResponse(c.r, nil); err != nil || r.Header.Get("Sec-WebSocket-Protocol") != "v12.stomp" {
		t.Fatalf("got %v, error %v", r, err)
	}
	return c
}

func (c *webClient) send(text string) {
	if err := ws.WriteFrame(c.nc, ws.MaskFrame(ws.NewBinaryFrame([]byte(text)))); err != nil {
		c.t.Fatal(err)
	}
}

func (c *webClient) expect(op ws.OpCode, prefix, suffix string) {
	c.t.Helper()
	var f ws.Frame
	var err error
	if f.Header, err = ws.ReadHeader(c.r); err == nil {
		f.Payload, err = io.ReadAll(io.LimitReader(c.r, f.Header.Length))
	}
	got := string(f.Payload)
	if err != nil || f.Header.OpCode != op || !strings.HasPrefix(got, prefix) || !strings.HasSuffix(got, suffix) {
		c.t.Fatalf("got opcode %d and %.200q, error %v; want opcode %d and %q", f.Header.OpCode, got, err, op, prefix)
	}
}

const webConnect = "CONNECT\nlogin:guest\npasscode:guest\nheart-beat:0,1000\n\n\x00"

func TestWebSocketHasOneFramePerMessage(t *testing.T) {
	for _, text := range []ws.OpCode{ws.OpText, ws.OpBinary} {
		withNode(t, Settings{WebBinaryFrames: text == ws.OpBinary}, func(t *testing.T, n *node) {
			c, large := dialWeb(t, n, ""), strings.Repeat("é", bufferBytes)
			c.send(webConnect + "SUBSCRIBE\ndestina")
			c.send("tion:q\nreceipt:r\n\n\x00SEND\ndestination:q\n\né\x00SEND\ndestination:q\n\n\xff\x00")
			c.send("SEND\ndestination:q\nk:\xff\n\nm\x00SEND\ndestination:q\n\n" + large + "\x00")
			c.expect(text, "CONNECTED\n", "\n\n\x00\n")
			c.expect(text, "RECEIPT\nreceipt-id:r\n\n\x00\n", "")
			c.expect(text, "MESSAGE\n", "\n\né\x00\n")
			c.expect(ws.OpBinary, "MESSAGE\n", "\n\n\xff\x00\n")
			c.expect(ws.OpBinary, "MESSAGE\n", "\n\nm\x00\n")
			c.expect(text, "MESSAGE\n", "\n\n"+large+"\x00\n")
			c.expect(text, "\n", "\n")
			c.send("DISCONNECT\nreceipt:bye\n\n\x00")
			c.expect(text, "RECEIPT\nreceipt-id:bye\n", "")
			c.expect(ws.OpClose, "\x03\xe8", "")
		})
	}
}

func TestWebSocketHTTPAuth(t *testing.T) {
	const guest, wrong = "Authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n", "Authorization: Basic Z3Vlc3Q6eA==\r\n"
	for _, tt := range []struct {
		opt                  Settings
		header, frame, reply string
	}{
		{Settings{WebHTTPAuth: true}, guest, "CONNECT\nlogin:other\n\n\x00", "CONNECTED"},
		{Settings{WebHTTPAuth: true}, wrong, webConnect, "ERROR"},
		{Settings{WebHTTPAuth: true}, "", webConnect, "ERROR"},
		{Settings{WebHTTPAuth: true, AnonymousUser: "guest", AnonymousPassword: "guest"}, "", webConnect, "CONNECTED"},
		{Settings{ImplicitConnect: true, AnonymousUser: "guest", AnonymousPassword: "guest"}, "", "ABORT\n\n\x00",
			"ERROR\nmessage:Illegal command"},
		{Settings{}, guest, "CONNECT\n\n\x00", "ERROR"},
	} {
		withNode(t, tt.opt, func(t *testing.T, n *node) {
			c := dialWeb(t, n, tt.header)
			c.send(tt.frame)
			c.expect(ws.OpText, tt.reply, "")
		})
	}
}
