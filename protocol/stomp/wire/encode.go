package wire

import "strconv"

// A frame is encoded as its command and a line feed, AppendHeader for each header, AppendBodyStart, the body and End.

// End follows the body of a frame. Like RabbitMQ, the server adds a line feed to the NUL byte.
const End = "\x00\n"

// Heartbeat is sent between frames.
const Heartbeat = "\n"

var escapes = [256]byte{'\\': '\\', ':': 'c', '\n': 'n', '\r': 'r'}

// AppendEscaped appends a header name or value, or a part of one.
func AppendEscaped[S string | []byte](dst []byte, s S) []byte {
	start := 0
	for i := 0; i < len(s); i++ {
		if e := escapes[s[i]]; e != 0 {
			dst = append(append(dst, s[start:i]...), '\\', e)
			start = i + 1
		}
	}
	return append(dst, s[start:]...)
}

// AppendHeader appends a header line.
func AppendHeader[N, V string | []byte](dst []byte, name N, value V) []byte {
	return append(AppendEscaped(append(AppendEscaped(dst, name), ':'), value), '\n')
}

// AppendIntHeader appends a header line with a decimal value.
func AppendIntHeader[N string | []byte](dst []byte, name N, value int64) []byte {
	return append(strconv.AppendInt(append(AppendEscaped(dst, name), ':'), value, 10), '\n')
}

// AppendBodyStart ends the headers of a frame whose body has size bytes. An empty body has no content-length.
func AppendBodyStart(dst []byte, size int) []byte {
	if size > 0 {
		dst = append(strconv.AppendInt(append(dst, "content-length:"...), int64(size), 10), '\n')
	}
	return append(dst, '\n')
}
