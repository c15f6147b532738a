package backup

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/iolock"
)

// PeerPath is the inter-node endpoint of a Service. A request upgrades to a connection with one line of JSON for each
// command of the coordinator and each reply of the member. The bytes of a part follow its reply, unless the member
// uploads them.
const PeerPath = "/backup"

const upgradeProtocol = "leveret-backup"

// The steps, in order. An invalid cut repeats those from stepAwait to stepRelease.
const (
	stepPrepare = "prepare"
	stepAwait   = "await"
	stepHold    = "hold"
	stepRelease = "release"
	stepCopy    = "copy" // has a further reply for each part
	stepFinish  = "finish"

	stepPing = "ping" // has no reply
)

const (
	pingInterval = time.Second
	// stallTimeout is how long either side waits for the other.
	stallTimeout = time.Minute
	maxLineBytes = 256 << 10
)

type command struct {
	Step  string
	ID    string `json:",omitempty"` // for stepPrepare, as is the Request
	Index uint64 `json:",omitempty"` // for stepAwait
	// KeepCorrupt, for stepCopy, tells that the coordinator knows reply.Corrupt. Otherwise corruption is an Error.
	KeepCorrupt bool `json:",omitempty"`
	Corrupt     bool `json:",omitempty"` // for stepFinish: the backup does not count as the last one
	Request
}

type reply struct {
	Error   string   `json:",omitempty"` // ends the backup
	Busy    bool     `json:",omitempty"` // the error is persistence.ErrBackupInProgress
	Invalid string   `json:",omitempty"` // for stepRelease: why the cut is invalid
	Size    int64    `json:",omitempty"` // for stepRelease
	Corrupt []string `json:",omitempty"` // for stepCopy: the first findings of a CorruptError
	Part    *Part    `json:",omitempty"`
}

var (
	errStalled = errors.New("it has made no progress for a minute; check its disk, its network and its log")
	errClosed  = errors.New("its connection has closed; check that it is running")
)

// conn is one end of that connection. Only one goroutine reads at a time.
type conn struct {
	raw     io.ReadWriteCloser
	in      *bufio.Reader
	stalled atomic.Bool
	writing iolock.Mutex // keeps lines whole
}

func newConn(raw io.ReadWriteCloser) *conn {
	c := &conn{raw: raw}
	c.in = bufio.NewReaderSize(c, maxLineBytes)
	return c
}

// Read supplies c.in. It closes a connection that stalls.
func (c *conn) Read(p []byte) (int, error) {
	defer time.AfterFunc(stallTimeout, func() {
		c.stalled.Store(true)
		c.close()
	}).Stop()
	n, err := c.raw.Read(p)
	switch {
	case err == nil:
		return n, nil
	case c.stalled.Load():
		return n, errStalled
	}
	return n, errClosed
}

func (c *conn) receive(v any) error {
	line, err := c.in.ReadSlice('\n')
	if err != nil {
		return err
	}
	return json.Unmarshal(line, v)
}

// send writes v and then data.
func (c *conn) send(v any, data []byte) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	err := json.NewEncoder(c.raw).Encode(v)
	if err == nil && len(data) > 0 {
		_, err = c.raw.Write(data)
	}
	return err
}

func (c *conn) close() { _ = c.raw.Close() } // the last reply, not the close, decides the outcome
