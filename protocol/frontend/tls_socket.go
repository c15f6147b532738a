package frontend

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"sync"
	"syscall"

	"github.com/leveretmq/leveret/internal/bufpool"
	"github.com/leveretmq/leveret/internal/nonblock"
)

// NewTLSListener is tls.NewListener for an Acceptor. Its connections read and write many records at a time.
func NewTLSListener(l net.Listener, config *tls.Config) net.Listener { return tlsListener{l, config} }

type tlsListener struct {
	net.Listener
	config *tls.Config
}

// Accept implements net.Listener.
func (l tlsListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return tlsServer(nc, l.config), nil
}

func tlsServer(nc net.Conn, config *tls.Config) *tls.Conn {
	s := &tlsSocket{Conn: nc, reader: nonblock.NewReader(nc), writer: nonblock.NewWriter(nc), raw: rawConn(nc)}
	s.tls = tls.Server(s, config)
	return s.tls
}

// tlsSocket lies between a connection's TLS layer and the network, and restores the batches of a plain connection.
// crypto/tls returns one record from each read, so a protocol would commit and respond once per record. It also makes
// one blocking system call for each record that it writes. An idle tlsSocket holds no buffer.
type tlsSocket struct {
	net.Conn
	tls *tls.Conn

	// Owned by the reader.
	reader  *nonblock.Reader
	raw     syscall.RawConn // may be nil
	noWait  bool            // Read fails instead of waiting
	filled  bool            // the last Read has filled its buffer, so the kernel may hold more
	readErr error           // has ended readArrived, and ends the next read

	writer      *nonblock.Writer // nil if the network can only block
	mu          sync.Mutex       // guards the fields below, because a TLS read can write; not held while blocked
	established bool             // the handshake is complete
	collecting  bool             // the Writer is adding records, or sending them
	unsent      []byte           // from bufpool
}

const (
	// tlsBatchBytes is the most that is encrypted before it is sent.
	tlsBatchBytes = 128 << 10
	// maxUnsentTLSBytes bounds the responses to a client that requests key updates and does not read.
	maxUnsentTLSBytes = 2 * tlsBatchBytes
)

var errUnreadRecords = errors.New("the client requests TLS key updates but does not read them")

// tlsSocketOf returns nil unless nc is from NewTLSListener.
func tlsSocketOf(nc net.Conn) (s *tlsSocket) {
	if t, ok := nc.(*tls.Conn); ok {
		s, _ = t.NetConn().(*tlsSocket)
	}
	return s
}

// NetConn serves belowTLS.
func (s *tlsSocket) NetConn() net.Conn { return s.Conn }

// Read is called by the TLS layer, which can continue after a timeout.
func (s *tlsSocket) Read(b []byte) (n int, err error) {
	if s.noWait && !(s.filled && kernelHasData(s.raw)) {
		return 0, os.ErrDeadlineExceeded
	}
	n, err = s.reader.Read(b)
	s.filled = n == len(b)
	return n, err
}

// read waits for a record, and decrypts it and those that have arrived with it.
func (s *tlsSocket) read(b []byte) (n int, err error) {
	if s.readErr != nil {
		return 0, s.readErr
	}
	if n, err = s.tls.Read(b); err == nil {
		n += s.readArrived(b[n:])
	}
	return n, err
}

// readArrived decrypts records without waiting for any.
func (s *tlsSocket) readArrived(b []byte) (n int) {
	s.noWait = true
	for n < len(b) && s.readErr == nil {
		more, err := s.tls.Read(b[n:])
		if n += more; errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
		s.readErr = err
	}
	s.noWait = false
	return n
}

// Write is called by the TLS layer, with a lock that tryWrite needs. So it does not block after the handshake, unless
// tryWrite is of no use. What the network does not accept is sent with the next output.
func (s *tlsSocket) Write(b []byte) (int, error) {
	s.mu.Lock()
	if !s.collecting && (!s.established || s.writer == nil) {
		s.mu.Unlock()
		return s.Conn.Write(b)
	}
	defer s.mu.Unlock()
	if len(s.unsent) > maxUnsentTLSBytes {
		return 0, errUnreadRecords
	}
	if s.unsent = append(bufpool.GrowOwned(s.unsent, len(b)), b...); !s.collecting {
		s.trySendLocked()
	}
	return len(b), nil
}

// establish is called after the handshake.
func (s *tlsSocket) establish() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.established = true
}

// collectLocked keeps the next records, for about size bytes, in unsent.
func (s *tlsSocket) collectLocked(size int) {
	const overhead = 512 // of the records
	s.collecting, s.unsent = true, bufpool.GrowOwned(s.unsent, min(size, tlsBatchBytes)+overhead)
}

func (s *tlsSocket) trySendLocked() {
	if s.unsent = s.unsent[:copy(s.unsent, s.unsent[s.writer.Write(s.unsent):])]; len(s.unsent) == 0 {
		bufpool.Put(s.unsent)
		s.unsent = nil
	}
}

// tryWrite serves Writer.tryWrite. If hasUnsent is true afterwards, a write must follow.
func (s *tlsSocket) tryWrite(b []byte) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.established || s.writer == nil || len(s.unsent) > 0 {
		return 0
	}
	s.collectLocked(len(b))
	s.mu.Unlock()
	n, _ := s.tls.Write(b[:min(len(b), tlsBatchBytes)]) // the next write returns the error
	s.mu.Lock()
	s.collecting = false
	s.trySendLocked()
	return n
}

// hasUnsent reports whether records wait for a write. s may be nil.
func (s *tlsSocket) hasUnsent() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.unsent) > 0
}

// write encrypts the parts, which have about size bytes, and waits until the network has accepted all records.
func (s *tlsSocket) write(size int, parts [][]byte) error {
	if err := s.tls.Handshake(); err != nil { // its messages must not be collected
		return err
	}
	room := 0
	for _, b := range parts {
		for len(b) > 0 {
			if room == 0 {
				if err := s.send(); err != nil {
					return err
				}
				s.mu.Lock()
				s.collectLocked(size)
				s.mu.Unlock()
				room = tlsBatchBytes
			}
			n, err := s.tls.Write(b[:min(len(b), room)])
			if err != nil {
				_ = s.send() // for an alert
				return err
			}
			b, room, size = b[n:], room-n, size-n
		}
	}
	return s.send()
}

// send waits until the network has accepted unsent, and stops collecting.
func (s *tlsSocket) send() (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.collecting = true; len(s.unsent) > 0 && err == nil; {
		b := s.unsent
		s.unsent = nil
		s.mu.Unlock()
		_, err = s.Conn.Write(b)
		bufpool.Put(b)
		s.mu.Lock()
	}
	s.collecting = false
	return err
}
