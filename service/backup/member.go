package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"filippo.io/age"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/persistence"
)

// maxHold leaves room for a late timer within the documented 500 ms.
const maxHold = 450 * time.Millisecond

// ServeHTTP serves PeerPath.
func (s *Service) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	raw, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	// After an error, the first read fails too.
	_, _ = io.WriteString(raw, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+
		upgradeProtocol+"\r\n\r\n")
	s.serve(newConn(raw))
}

// member is this node's share of one cluster backup. Only the goroutine of serve changes it.
type member struct {
	*Service
	conn       *conn
	endTurn    func() // nil until stepPrepare; see Service.awaitTurn
	id         string
	store      archive.ObjectStore // nil if the parts go to the coordinator
	recipients []age.Recipient
	index      uint64 // of the metadata in the cut
	pinned     *persistence.Pinned
	pinnedAt   time.Time
}

// serve follows a coordinator's commands until the connection ends.
func (s *Service) serve(c *conn) {
	var reading sync.WaitGroup
	ctx, leave, ok := s.enter(context.Background())
	if !ok {
		c.close()
		return
	}
	defer leave()
	defer reading.Wait()
	defer c.close()
	defer context.AfterFunc(ctx, c.close)()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	m, commands := &member{Service: s, conn: c}, make(chan command, 1)
	reading.Go(func() { m.read(commands, cancel) })
	err := m.follow(ctx, commands)
	m.unpin()
	if m.endTurn != nil { // before the last reply, after which the next backup can begin
		m.endTurn()
	}
	var last reply
	if err != nil {
		last = reply{Error: err.Error(), Busy: errors.Is(err, persistence.ErrBackupInProgress)}
	}
	if c.send(last, nil) == nil {
		reading.Wait() // closing first could reset the connection, and lose the reply
	}
}

var errDiskAlarm = errors.New("it has a disk alarm, and a backup would keep it from reclaiming space; free space first")

// read passes on the commands until the connection ends. The pings make it check the disk alarm during every step.
func (m *member) read(commands chan<- command, cancel context.CancelCauseFunc) {
	defer m.conn.close()
	defer cancel(errClosed)
	for {
		var c command
		switch {
		case m.conn.receive(&c) != nil:
			return
		case m.opt.Broker.Alarms.Local()[broker.DiskAlarm]:
			cancel(errDiskAlarm)
		case c.Step != stepPing:
			select {
			case commands <- c:
			default: // the coordinator has not waited for a reply
				return
			}
		}
	}
}

// follow runs the commands, and replies to all but the last.
func (m *member) follow(ctx context.Context, commands <-chan command) error {
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case c := <-commands:
			r, err := m.run(ctx, c)
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err != nil || c.Step == stepFinish {
				return err
			}
			if err := m.conn.send(r, nil); err != nil {
				return err
			}
		}
	}
}

func (m *member) run(ctx context.Context, c command) (r reply, err error) {
	if m.opt.StepDelay > 0 {
		m.opt.Logger.Info("delaying a step of a cluster backup", "step", c.Step)
		clocks.Sleep(m.opt.StepDelay, ctx.Done())
	}
	switch {
	case c.Step == stepPrepare && isID(c.ID) && m.endTurn == nil:
		return r, m.prepare(ctx, c)
	case c.Step == stepAwait && m.endTurn != nil:
		m.unpin()
		if m.index = c.Index; m.opt.Cluster != nil {
			err = m.opt.Cluster.AwaitMetadata(ctx, c.Index)
		}
	case c.Step == stepHold && m.endTurn != nil && m.pinned == nil:
		m.pinnedAt = time.Now()
		m.pinned, err = m.opt.Data.Pin(maxHold)
	case c.Step == stepRelease && m.pinned != nil:
		return m.release(ctx)
	case c.Step == stepCopy && m.pinned != nil:
		err = m.copy(ctx)
		if corrupt, ok := errors.AsType[*CorruptError](err); ok && c.KeepCorrupt {
			return reply{Corrupt: corrupt.Findings[:min(len(corrupt.Findings), 100)]}, nil
		}
	case c.Step == stepFinish && c.Corrupt:
	case c.Step == stepFinish && !m.pinnedAt.IsZero():
		m.record(ScopeCluster, m.pinnedAt)
	default:
		err = fmt.Errorf("it did not expect the step %q; check that all nodes run the same version", c.Step)
	}
	return r, err
}

func (m *member) prepare(ctx context.Context, c command) (err error) {
	if m.endTurn, err = m.awaitTurn(ctx); err != nil {
		return err
	}
	m.id = c.ID
	if m.store, m.recipients, err = m.resolve(c.Request); err != nil {
		return err
	}
	return m.opt.Data.Sync()
}

func (m *member) release(ctx context.Context) (reply, error) {
	if held := m.pinned.Release(); m.opt.Cluster != nil {
		changed, err := m.opt.Cluster.LastMetadataChange(ctx)
		if why := m.whyInvalid(held, changed); why != "" || err != nil {
			return reply{Invalid: why}, err
		}
	}
	return reply{Size: m.pinned.Size()}, nil // last, because it can outlast the pause of the metadata
}

// whyInvalid judges this member's share of a cut. changed is the index of its last metadata change.
func (m *member) whyInvalid(held bool, changed uint64) string {
	switch {
	case !held:
		return "its hold ended before all nodes had begun theirs"
	case changed > m.index:
		return "its definitions changed"
	}
	return ""
}

func (m *member) unpin() {
	if m.pinned != nil {
		m.pinned.Unpin()
		m.pinned = nil
	}
}

func (m *member) copy(ctx context.Context) error {
	parts := newPartWriter(ctx, m.pinned.Size(), m.upload, m.report)
	c := newCheck()
	err := m.encryptTo(parts.ctx, parts, &c.Checker)
	m.unpin()
	if err = parts.finish(err); err != nil {
		return err
	}
	return c.result(m.opt.Streams)
}

func (m *member) encryptTo(ctx context.Context, w io.Writer, check *persistence.Checker) error {
	if len(m.recipients) == 0 {
		return m.pinned.Copy(ctx, w, check)
	}
	plain, err := age.Encrypt(w, m.recipients...)
	if err == nil {
		err = m.pinned.Copy(ctx, plain, check)
	}
	if err != nil {
		return err
	}
	return plain.Close()
}

func (m *member) upload(ctx context.Context, index int, data []byte) error {
	if m.store == nil {
		return nil
	}
	return put(ctx, m.store, objectKey(m.id, partName(m.opt.Node, index)), data)
}

func (m *member) report(p Part, data []byte) error {
	if m.store != nil {
		data = nil
	}
	return m.conn.send(reply{Part: &p}, data)
}
