package backup

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/persistence"
)

// Cluster connects a Service to the other members and to the metadata log.
type Cluster interface {
	// RoundTripper sends a request to the node whose name is the request's Host.
	http.RoundTripper
	// PauseMetadata delays the metadata changes of all nodes until ResumeMetadata, for a few seconds at most. The index
	// covers all earlier changes.
	PauseMetadata() (index uint64, err error)
	ResumeMetadata()
	// AwaitMetadata waits until this node's store has all changes up to index.
	AwaitMetadata(ctx context.Context, index uint64) error
	// LastMetadataChange returns the index of the last change that this node has applied.
	LastMetadataChange(ctx context.Context) (uint64, error)
}

// Options configures a Service.
type Options struct {
	Node    string
	Broker  *broker.Broker
	Data    persistence.Store
	Streams *stream.Stores
	Stores  map[string]archive.ObjectStore
	Cluster Cluster // nil on a standalone node
	Logger  *slog.Logger
	// StepDelay is 0 except in tests; see trial.Options.
	StepDelay time.Duration
}

// Scope tells the two kinds of backup apart.
type Scope string

// The scopes are a stored format, and the values of a metric's label.
const (
	ScopeNode    Scope = "node"
	ScopeCluster Scope = "cluster"
)

// key is that of the last backup's time, in the part of the metadata store that is local to a node.
func (s Scope) key() []byte { return append([]byte{0, 'B'}, s...) }

// Service takes the backups of one node, one at a time.
type Service struct {
	opt     Options
	ctx     context.Context
	running sync.WaitGroup // the calls between enter and leave

	mu   sync.Mutex // guards the fields below, and the additions to running
	turn *turn      // of the running backup, or nil
	last map[Scope]time.Time
}

// New returns a Service. Cancelling ctx aborts its backups, and prevents further ones.
func New(ctx context.Context, o Options) (*Service, error) {
	s := &Service{opt: o, ctx: ctx, last: map[Scope]time.Time{}}
	return s, o.Data.Meta.Load(func(key, value []byte) error {
		if len(key) > 2 && len(value) == 8 && string(key[:2]) == string(Scope("").key()) {
			at := time.UnixMilli(int64(binary.BigEndian.Uint64(value)))
			if now := time.Now(); at.After(now) { // a clock that was ahead must not hide that backups have stopped
				at = now
			}
			s.last[Scope(key[2:])] = at
		}
		return nil
	})
}

// Wait waits for the running backups. The context of New must be cancelled.
func (s *Service) Wait() {
	s.mu.Lock() // a concurrent enter has then either registered its call, or will see the end of the context
	defer s.running.Wait()
	defer s.mu.Unlock()
}

var errStopping = errors.New("it is stopping")

// enter registers a call for Wait, and returns a context that also ends at shutdown.
func (s *Service) enter(ctx context.Context) (_ context.Context, leave func(), ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return nil, nil, false
	}
	s.running.Add(1)
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(s.ctx, func() { cancel(memberError(s.opt.Node, errStopping)) })
	return ctx, func() {
		stop()
		cancel(nil)
		s.running.Done()
	}, true
}

// turn is the time in which one backup has this node to itself.
type turn struct {
	aborted <-chan struct{} // closed when the backup has failed, and only its clean-up remains
	ended   chan struct{}
}

// abortDelay is how long the news that a backup has failed may take to arrive.
const abortDelay = time.Second

// awaitTurn reserves this node for the backup whose context is ctx, until end is called. It waits for the clean-up of a
// failed backup, which a slow disk prolongs, and returns persistence.ErrBackupInProgress beside a running one.
func (s *Service) awaitTurn(ctx context.Context) (end func(), err error) {
	own := &turn{ctx.Done(), make(chan struct{})}
	for {
		s.mu.Lock()
		s.turn = cmp.Or(s.turn, own)
		current := s.turn
		s.mu.Unlock()
		if current == own {
			return func() {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.turn = nil
				close(own.ended)
			}, nil
		}
		select {
		case <-current.aborted:
		case <-current.ended:
		case <-ctx.Done():
		case <-time.After(abortDelay):
			return nil, persistence.ErrBackupInProgress
		}
		select {
		case <-current.ended:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// BackUpNode writes a backup of this node alone. After a *CorruptError, the backup is complete, but does not count.
func (s *Service) BackUpNode(ctx context.Context, w io.Writer) error {
	ctx, leave, ok := s.enter(ctx)
	if !ok {
		return memberError(s.opt.Node, errStopping)
	}
	defer leave()
	endTurn, err := s.awaitTurn(ctx)
	if err != nil {
		return err
	}
	defer endTurn()
	began, c := time.Now(), newCheck()
	err = s.opt.Data.Backup(ctx, w, &c.Checker)
	if err == nil {
		err = c.result(s.opt.Streams)
	}
	if err == nil {
		s.record(ScopeNode, began)
	}
	return err
}

func (s *Service) record(scope Scope, at time.Time) {
	s.mu.Lock()
	s.last[scope] = at
	s.mu.Unlock()
	change := persistence.Change{Key: scope.key(), Value: binary.BigEndian.AppendUint64(nil, uint64(at.UnixMilli()))}
	if err := s.opt.Data.Meta.Commit([]persistence.Change{change}); err != nil {
		s.opt.Logger.Warn("cannot store the time of the last backup; its metric will be wrong after a restart", "err", err)
	}
}

// Last returns the time of the data in this node's last complete backup of each scope. s may be nil.
func (s *Service) Last() map[Scope]time.Time {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.last)
}
