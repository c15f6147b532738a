package wire

import (
	"bytes"
	"fmt"
	"math"
)

const (
	// MaxHeaders limits the header lines of a frame, including repeated ones.
	MaxHeaders = 100
	// MaxHeadBytes limits the command and the headers of a frame together. The AMQP 0-9-1 properties that they become
	// then fit into a frame of the default size.
	MaxHeadBytes = 64 << 10
)

// Error is a frame that cannot be parsed. Nothing after it can be parsed either.
type Error struct {
	TooLarge bool // the frame exceeds a limit; otherwise it is malformed
	Text     string
}

// Error returns the text.
func (e *Error) Error() string { return e.Text }

func malformed(format string, args ...any) error { return &Error{Text: fmt.Sprintf(format, args...)} }

func tooLarge(format string, limit int) error {
	return &Error{TooLarge: true, Text: fmt.Sprintf(format, limit)}
}

// Parser splits a stream into frames. The zero value is ready to use.
type Parser struct {
	frame     Frame
	unescaped []byte // the names and values of frame that contain escapes

	// What is known about an incomplete frame. All three are 0 until its headers are complete.
	head     int // bytes before the body
	size     int // bytes of the whole frame; 0 without a content-length
	searched int // bytes in which no end was found
}

// Reset forgets an incomplete frame, and all references to the input.
func (p *Parser) Reset() {
	clear(p.frame.Headers[:cap(p.frame.Headers)])
	*p = Parser{frame: Frame{Headers: p.frame.Headers[:0]}, unescaped: p.unescaped[:0]}
}

// Incomplete describes the frame for which Next has asked for more data: the bytes before its body, and its size if it
// has a content-length. Both are 0 if they are not known.
func (p *Parser) Incomplete() (head, size int) { return p.head, p.size }

// Next returns the first frame in b, which may have at most maxBytes, and how many bytes of b it has consumed,
// including heart-beats. The frame is valid until the next call. If it is nil, the next call must pass b[n:] followed
// by more data. The error is an *Error.
func (p *Parser) Next(b []byte, maxBytes int) (f *Frame, n int, err error) {
	resumed := p.head > 0
	if !resumed {
		n = heartbeatBytes(b)
		if b = b[n:]; len(b) == 0 {
			return nil, n, nil
		}
		if err := p.begin(b); err != nil {
			return nil, n, err
		}
	}
	size := p.size
	if size == 0 && p.head > 0 {
		if i := bytes.IndexByte(b[p.searched:], 0); i >= 0 {
			size = p.searched + i + 1
		}
		p.searched = len(b)
	}
	switch {
	case size > maxBytes || size == 0 && len(b) > maxBytes:
		return nil, n, tooLarge("the frame has more than %d bytes", maxBytes)
	case size == 0 || size > len(b):
		return nil, n, nil
	case b[size-1] != 0:
		return nil, n, malformed("the body is not followed by a NUL byte; content-length must count bytes")
	case resumed: // the input may have moved
		_, _ = p.parseHead(b) // it has succeeded before
	}
	p.frame.Body, p.frame.Raw = b[p.head:size-1:size-1], b[:size:size]
	p.head, p.size, p.searched = 0, 0, 0
	return &p.frame, n + size, nil
}

// heartbeatBytes returns the number of bytes before the next frame. Like RabbitMQ, it also skips NUL bytes.
func heartbeatBytes(b []byte) (n int) {
	for n < len(b) && (b[n] == '\n' || b[n] == 0 || b[n] == '\r' && n+1 < len(b) && b[n+1] == '\n') {
		n++
	}
	return n
}

// begin parses the headers of a new frame, if they are complete.
func (p *Parser) begin(b []byte) error {
	head, err := p.parseHead(b)
	if head == 0 {
		return err
	}
	// As in RabbitMQ, the first NUL byte ends every frame other than SEND.
	if value, ok := p.frame.Get(ContentLength); ok && string(p.frame.Command) == "SEND" {
		length, ok := ParseInt(value)
		if !ok || length < 0 {
			return malformed("content-length %.40q is not a number of bytes", value)
		}
		p.size = head + int(min(length, math.MaxInt-MaxHeadBytes-1)) + 1
	}
	p.head, p.searched = head, head
	return nil
}

// parseHead parses the command and the headers, and returns their size. That is 0 if they are incomplete.
func (p *Parser) parseHead(b []byte) (size int, err error) {
	f := &p.frame
	f.Headers, f.index, p.unescaped = f.Headers[:0], [keyCount]uint8{}, p.unescaped[:0]
	head := b[:min(len(b), MaxHeadBytes)]
	for lines := 0; ; lines++ {
		end := bytes.IndexByte(head[size:], '\n')
		if end < 0 {
			if len(b) >= MaxHeadBytes {
				err = tooLarge("the headers have more than %d bytes", MaxHeadBytes)
			}
			return 0, err
		}
		line := head[size : size+end]
		size += end + 1
		if cr := bytes.IndexByte(line, '\r'); cr >= 0 {
			if cr != end-1 {
				return 0, malformed(`a line contains a carriage return; escape it as \r`)
			}
			line = line[:cr]
		}
		switch {
		case lines == 0:
			f.Command = line
		case len(line) == 0:
			return size, nil
		case lines > MaxHeaders:
			return 0, tooLarge("the frame has more than %d headers", MaxHeaders)
		default:
			if err := p.parseHeader(line); err != nil {
				return 0, err
			}
		}
	}
}

// parseHeader adds a header to the frame. Its errors quote nothing, because the line may contain a password.
func (p *Parser) parseHeader(line []byte) error {
	colon := bytes.IndexByte(line, ':')
	if colon < 0 {
		return malformed("a header has no colon")
	}
	name, value := line[:colon], line[colon+1:]
	if bytes.IndexByte(line, '\\') >= 0 {
		var nameOK, valueOK bool
		name, nameOK = p.unescape(name)
		value, valueOK = p.unescape(value)
		if !nameOK || !valueOK {
			return malformed(`a header has an escape sequence other than \\, \c, \n and \r`)
		}
	}
	p.frame.add(name, value)
	return nil
}

var unescapes = [256]byte{'\\': '\\', 'c': ':', 'n': '\n', 'r': '\r'}

func (p *Parser) unescape(s []byte) (out []byte, ok bool) {
	start := len(p.unescaped)
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c == '\\' {
			if i++; i == len(s) || unescapes[s[i]] == 0 {
				return nil, false
			}
			c = unescapes[s[i]]
		}
		p.unescaped = append(p.unescaped, c)
	}
	return p.unescaped[start:], true
}

// ParseInt parses a decimal header value, which may have a sign and be surrounded by spaces.
func ParseInt(s []byte) (n int64, ok bool) {
	s = bytes.Trim(s, " ")
	sign := int64(1)
	if len(s) > 0 && (s[0] == '-' || s[0] == '+') {
		if s[0] == '-' {
			sign = -1
		}
		s = s[1:]
	}
	for _, c := range s {
		digit := int64(c - '0')
		if digit > 9 || n > (math.MaxInt64-digit)/10 {
			return 0, false
		}
		n = 10*n + digit
	}
	return sign * n, len(s) > 0
}
