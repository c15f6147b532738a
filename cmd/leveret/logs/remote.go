package logs

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/internal/lazyregexp"
)

// This file has the outputs that send one message per record: syslog and journald.

// lineBreak stands for a newline within a message while the message is buffered as one line. It
// cannot come from a record, because the formatters replace or escape control characters.
const lineBreak = "\r"

// Limits of a messageWriter.
const (
	sendTimeout     = 5 * time.Second // for connecting, and for one write
	redialInterval  = time.Second
	maxMessageBytes = 60 << 10 // fits one datagram; a longer message is truncated
)

// messageWriter sends each line as one message, and reconnects after an error. Only the goroutine
// of its asyncWriter may use it.
type messageWriter struct {
	dial    func() (net.Conn, error)
	frame   func(message []byte) []byte
	conn    net.Conn // nil until the first write, and after an error
	dialErr error    // why the last attempt to connect failed
	redial  time.Time
}

// Write sends whole lines, and returns the length of those that were sent.
func (w *messageWriter) Write(b []byte) (written int, err error) {
	for line := range bytes.Lines(b) {
		message := bytes.ReplaceAll(line[:min(len(line)-1, maxMessageBytes)], []byte(lineBreak), []byte("\n"))
		wasConnected := w.conn != nil
		if err = w.send(message); err != nil && wasConnected { // the server may have restarted
			err = w.send(message)
		}
		if err != nil {
			return written, err
		}
		written += len(line)
	}
	return written, nil
}

func (w *messageWriter) send(message []byte) error {
	if w.conn == nil {
		if time.Now().Before(w.redial) {
			return w.dialErr
		}
		conn, err := w.dial()
		if err != nil {
			w.dialErr, w.redial = err, time.Now().Add(redialInterval)
			return err
		}
		w.conn = conn
	}
	_ = w.conn.SetWriteDeadline(time.Now().Add(sendTimeout)) // if this fails, so does the write
	_, err := w.conn.Write(w.frame(message))
	if err != nil {
		_ = w.Close() // the write error is the cause
	}
	return err
}

// Close closes the connection.
func (w *messageWriter) Close() (err error) {
	if w.conn != nil {
		err, w.conn = w.conn.Close(), nil
	}
	return err
}

// newSyslogWriter returns a writer that connects when it has its first message.
func newSyslogWriter(o config.Syslog) (*messageWriter, error) {
	address, dialer := net.JoinHostPort(o.Host, strconv.Itoa(o.Port)), &net.Dialer{Timeout: sendTimeout}
	w := &messageWriter{
		dial:  func() (net.Conn, error) { return dialer.Dial(o.Transport, address) },
		frame: func(m []byte) []byte { return fmt.Appendf(nil, "%d %s", len(m), m) }, // RFC 6587, section 3.4.1
	}
	switch o.Transport {
	case "udp":
		w.frame = func(m []byte) []byte { return m }
	case "tls", "ssl":
		c, err := o.TLS.ClientConfig()
		if err != nil {
			return nil, err
		}
		w.dial = func() (net.Conn, error) { return tls.DialWithDialer(dialer, "tcp", address, c) }
	}
	return w, nil
}

// syslogFormatter returns a formatter that puts the header of RFC 3164 or RFC 5424 before each line.
func syslogFormatter(o config.Syslog) formatter {
	o.Template = cmp.Or(o.Template, "$msg")
	body, pid := newFormatter(o.Output), os.Getpid()
	host, _ := os.Hostname() // "-" is syslog's value for an unknown host
	host = cmp.Or(host, "-")
	return func(b []byte, l record) []byte {
		text := strings.TrimSuffix(string(body(nil, l)), "\n")
		if o.Multiline {
			text = strings.ReplaceAll(text, "\n", lineBreak)
		}
		priority := o.Facility*8 + l.severity()
		for line := range strings.SplitSeq(text, "\n") {
			if o.RFC5424 {
				b = fmt.Appendf(b, "<%d>1 %s %s %s %d - - %s\n", priority,
					l.time.UTC().Format("2006-01-02T15:04:05.000000Z"), host, o.Identity, pid, line)
			} else {
				b = fmt.Appendf(b, "<%d>%s %s %s[%d]: %s\n", priority, l.time.Format(time.Stamp), host, o.Identity,
					pid, line)
			}
		}
		return b
	}
}

// newJournalWriter connects to journald, which takes one datagram per entry.
func newJournalWriter(o config.Journald) (*messageWriter, error) {
	w := &messageWriter{
		dial:  func() (net.Conn, error) { return net.Dial("unixgram", o.Socket) },
		frame: func(m []byte) []byte { return append(m, '\n') },
	}
	var err error
	w.conn, err = w.dial()
	return w, err
}

// journalField matches NAME="text", NAME=variable and variable.
var journalField = lazyregexp.New(`(?:(\w+)=)?(?:"([^"\r\n]*)"|(\w+))`)

// journalFormatter returns a formatter that writes one entry per line, in journald's native
// protocol. It omits a field whose variable is unknown.
func journalFormatter(o config.Journald) formatter {
	fields := journalField().FindAllStringSubmatch(o.Fields, -1)
	f := &format{template: []string{"$msg"}}
	return func(b []byte, l record) []byte {
		header := ""
		for _, field := range fields {
			name, value, known := cmp.Or(field[1], strings.ToUpper(field[3])), field[2], field[1] != ""
			if field[3] != "" {
				value, known = f.variable(l, field[3])
			}
			if known {
				header += name + "=" + value + lineBreak
			}
		}
		for line := range bytes.Lines(f.appendText(nil, l)) {
			b = append(append(b, header+"MESSAGE="...), line...)
		}
		return b
	}
}
