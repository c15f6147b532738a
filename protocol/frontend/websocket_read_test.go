package frontend

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/testkit/wstest"
)

const fin, textOp, binaryOp = wstest.Final, wstest.Text, wstest.Binary

var errEndOfScript = errors.New("end of the script")

// scriptedConn returns its input in chunks, and interrupts the reader before each.
type scriptedConn struct {
	net.Conn
	input       []byte
	chunk       int
	interrupted bool
	output      bytes.Buffer
}

func (*scriptedConn) RemoteAddr() net.Addr { return nil }

func (c *scriptedConn) Read(b []byte) (int, error) {
	if len(c.input) == 0 {
		return 0, errEndOfScript
	}
	if c.interrupted = !c.interrupted; c.interrupted {
		return 0, os.ErrDeadlineExceeded
	}
	n := copy(b[:min(len(b), c.chunk)], c.input)
	c.input = c.input[n:]
	return n, nil
}

func (c *scriptedConn) Write(b []byte) (int, error)   { return c.output.Write(b) }
func (*scriptedConn) SetReadDeadline(time.Time) error { return nil }
func (*scriptedConn) Close() error                    { return nil }

// decodeScript returns the payload in input, what the server has written, and why the stream has ended.
func decodeScript(t *testing.T, input []byte, chunk int, binaryOnly bool) (payload, output string, err error) {
	nc := &scriptedConn{input: input, chunk: chunk}
	c := bareConn(t, nc)
	c.in.ws = &webSocket{conn: c, binaryOnly: binaryOnly}
	var all bytes.Buffer
	if _, err = all.ReadFrom(c.in); err == nil {
		err = io.EOF
	}
	c.out.WaitDrained(0, time.Minute)
	return all.String(), nc.output.String(), err
}

func frame(first byte, payload string) []byte { return wstest.Frame(first, []byte(payload)) }

func closeFrame(code int, reason string) []byte {
	return frame(fin|wstest.Close, string([]byte{byte(code >> 8), byte(code)})+reason)
}

// frameCase is a sequence of frames. code is the status of the close frame in response, or 0 if there is none.
type frameCase struct {
	frames         [][]byte
	payload, pongs string
	code           int
}

func frameCases() map[string]frameCase {
	frames := func(all ...[]byte) [][]byte { return all }
	medium, large, ping := strings.Repeat("m", 126), strings.Repeat("large", 14000), strings.Repeat("p", 125)
	return map[string]frameCase{
		"lengths": {frames(frame(fin|binaryOp, "\xff"), frame(fin|binaryOp, ""), frame(fin|textOp, medium),
			frame(fin|binaryOp, large)), "\xff" + medium + large, "", 0},
		"fragments with control frames": {frames(frame(textOp, "a\xe2"), frame(fin|wstest.Ping, ping), frame(0, ""),
			frame(fin|wstest.Pong, "\xff"), frame(0, "\x82"), frame(fin|wstest.Ping, ""), frame(fin, "\xac😀"),
			frame(binaryOp, "\xff"), frame(fin, "\xff")), "a€😀\xff\xff", "\x8a\x7d" + ping + "\x8a\x00", 0},
		"close": {frames(frame(fin|binaryOp, "a"), closeFrame(1001, "bye"), frame(fin|binaryOp, "b")), "a", "", 1001},

		"close with a private status":    {frames(closeFrame(4999, "")), "", "", 4999},
		"close with a registered status": {frames(closeFrame(1013, "")), "", "", 1013},
		"close without a status":         {frames(frame(fin|wstest.Close, "")), "", "", 1005},
		"close with half a status":       {frames(frame(fin|wstest.Close, "\x03")), "", "", 1002},
		"close with status 999":          {frames(closeFrame(999, "")), "", "", 1002},
		"close with status 1005":         {frames(closeFrame(1005, "")), "", "", 1002},
		"close with status 2000":         {frames(closeFrame(2000, "")), "", "", 1002},
		"close with status 5000":         {frames(closeFrame(5000, "")), "", "", 1002},
		"close with an invalid reason":   {frames(closeFrame(1000, "\xff")), "", "", 1007},
		"unmasked":                       {frames(frame(fin|binaryOp, "a"), []byte("\x82\x01b")), "a", "", 1002},
		"compressed":                     {frames(frame(fin|0x40|binaryOp, "a")), "", "", 1002},
		"reserved opcode":                {frames(frame(fin|3, "a")), "", "", 1002},
		"long ping":                      {frames(frame(fin|wstest.Ping, medium)), "", "", 1002},
		"fragmented ping":                {frames(frame(wstest.Ping, "")), "", "", 1002},
		"unexpected continuation":        {frames(frame(fin, "a")), "", "", 1002},
		"missing continuation":           {frames(frame(binaryOp, "a"), frame(fin|binaryOp, "b")), "a", "", 1002},
		"length is not minimal":          {frames([]byte("\x82\xfe\x00\x01maska")), "", "", 1002},
		"length is negative":             {frames([]byte("\x82\xff\x80-------mask")), "", "", 1002},
		"length is huge": {frames([]byte("\x82\xff\x7f\xff\xff\xff\xff\xff\xff\xff\x00\x00\x00\x00a")),
			"a", "", 0},
		"invalid text":    {frames(frame(fin|textOp, "\xff")), "", "", 1007},
		"incomplete text": {frames(frame(textOp, "\xe2"), frame(fin, "")), "\xe2", "", 1007},
	}
}

// closeCode returns the status of the close frame that b consists of, or 0 if b is empty.
func closeCode(t *testing.T, b string) int {
	switch {
	case b == "":
		return 0
	case b == "\x88\x00":
		return 1005
	case len(b) < 4 || b[0] != 0x88 || int(b[1]) != len(b)-2 || len(b) > 127 || !utf8.ValidString(b[4:]):
		t.Fatalf("wrote %q, want a close frame", b)
	}
	return int(b[2])<<8 | int(b[3])
}

func TestWebSocketFrames(t *testing.T) {
	for name, c := range frameCases() {
		t.Run(name, func(t *testing.T) {
			want := io.EOF
			switch c.code {
			case 0:
				want = errEndOfScript
			case 1002, 1007:
				want = ErrWebSocket
			}
			for _, chunk := range []int{1, 2, 3, 5, 7, 13, 100, 1 << 20} {
				payload, output, err := decodeScript(t, slices.Concat(c.frames...), chunk, false)
				rest, ponged := strings.CutPrefix(output, c.pongs)
				if payload != c.payload || !errors.Is(err, want) || !ponged || closeCode(t, rest) != c.code {
					t.Errorf("chunks of %d: read %.20q, %v; wrote %q", chunk, payload, err, output)
				}
			}
		})
	}
}

func TestWebSocketBinaryOnly(t *testing.T) {
	payload, output, err := decodeScript(t, append(frame(fin|binaryOp, "a"), frame(fin|textOp, "b")...), 100, true)
	if payload != "a" || !errors.Is(err, errText) || closeCode(t, output) != 1003 {
		t.Errorf("read %q, %v; wrote %q", payload, err, output)
	}
}

func TestWebSocketDoesNotAllocate(t *testing.T) {
	input := slices.Concat(frame(fin|binaryOp, strings.Repeat("b", 200)), frame(textOp, "é"), frame(fin, "t"))
	nc := &scriptedConn{chunk: 7}
	c, b := bareConn(t, nc), make([]byte, 1024)
	c.in.ws = &webSocket{conn: c}
	if n := testing.AllocsPerRun(100, func() {
		for nc.input = input; len(nc.input) > 0; {
			if _, err := c.in.Read(b); err != nil {
				t.Fatal(err)
			}
		}
		WrapWebSocket(b[:200], 10, false)
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// FuzzWebSocketFrames checks that the result does not depend on where the reads end.
func FuzzWebSocketFrames(f *testing.F) {
	for _, c := range frameCases() {
		input := slices.Concat(c.frames...)
		f.Add(input[:min(len(input), 500)], uint8(2))
	}
	f.Fuzz(func(t *testing.T, input []byte, chunk uint8) {
		input = input[:min(len(input), maxUnsentPongBytes)]
		whole, wholeOutput, wholeErr := decodeScript(t, input, len(input), false)
		split, splitOutput, splitErr := decodeScript(t, input, int(chunk)+1, false)
		if errors.Is(wholeErr, errInvalidText) { // the read with the invalid byte yields nothing of its frame
			n := min(len(whole), len(split))
			whole, split = whole[:n], split[:n]
		}
		if whole != split || wholeOutput != splitOutput || wholeErr.Error() != splitErr.Error() {
			t.Errorf("whole: %q, %q, %v\nsplit: %q, %q, %v",
				whole, wholeOutput, wholeErr, split, splitOutput, splitErr)
		}
	})
}

func FuzzUTF8Checker(f *testing.F) {
	for _, seed := range []string{"aé€😀", "\xed\xa0\x80", "\xf4\x90\x80\x80", "\xe2\x82", "\xe2a\x82", "\x80", "\ufffd"} {
		for chunk := range uint8(4) {
			f.Add([]byte(seed), chunk)
		}
	}
	f.Fuzz(func(t *testing.T, text []byte, chunk uint8) {
		var c utf8Checker
		valid := true
		for piece := range slices.Chunk(text, int(chunk)+1) {
			valid = valid && c.valid(piece, false)
		}
		if valid = valid && c.valid(nil, true); valid != utf8.Valid(text) {
			t.Errorf("%q in chunks of %d: valid is %v", text, int(chunk)+1, valid)
		}
	})
}

func FuzzWebSocketHandshake(f *testing.F) {
	f.Add(withHeaders("Origin: http://[::1]:1", "Authorization: Basic YTpi", "Sec-WebSocket-Protocol: v1, v2"))
	f.Add("G\n\n")
	f.Fuzz(func(t *testing.T, request string) {
		nc := &scriptedConn{input: []byte(request), chunk: 100}
		c := bareConn(t, nc)
		_, err := c.UpgradeWebSocket(&WebSocket{}, []string{"v1"}, true)
		c.out.WaitDrained(0, time.Minute)
		want := "HTTP/1.1 4"
		switch err {
		case nil:
			want = "HTTP/1.1 101"
		case errEndOfScript:
			want = ""
		}
		if got := nc.output.String(); !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("error %v, response %q", err, got)
		}
	})
}
