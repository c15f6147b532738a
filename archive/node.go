package archive

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/stream"
)

// Options configures a Node.
type Options struct {
	Stores map[string]ObjectStore // by the name that policies use
	Export ExportFormat
	Logger *slog.Logger
}

// Location is where a stream has objects.
type Location struct {
	Store string `json:"store"`
	ID    string `json:"id"` // the stream's archive ID
}

const streamsPrefix = "streams/"

// Prefix returns what the keys of all objects at l start with.
func (l Location) Prefix() string { return streamsPrefix + l.ID + "/" }

// Metadata is the cluster's metadata. Its methods may take the broker's lock, and those with a context
// return once their change is committed.
type Metadata interface {
	// ReadOnly reports whether the archive awaits an operator, because another cluster may be using it.
	ReadOnly() bool
	// Suspend makes the archive read-only for the whole cluster, unless Resumed has changed from resumed.
	Suspend(ctx context.Context, resumed Resumption) error
	// Resumed returns a value that changes each time an operator ends the read-only mode.
	Resumed() Resumption
	// Identity returns what this node shares with all copies of its data, and with no other node.
	Identity() string
	// UsesStore reports whether a stream, or a tombstone, has a location in a store.
	UsesStore(name string) bool
	// Exists reports whether the stream with this queue ID is not deleted.
	Exists(id uint64) bool
	// OperatorLimit returns the max-length-bytes of that stream's operator policy, or nil.
	OperatorLimit(id uint64) *int64
	// Describe returns the manifest of that stream, or false if it is deleted.
	Describe(id uint64) (Manifest, bool)
	// Register records a location of the stream with this queue ID. It fails if the stream is deleted.
	Register(ctx context.Context, id uint64, l Location) error
	// Protect permanently keeps the archive ID source out of the tombstones of this cluster. It
	// fails if the deletion of the source's objects may have begun.
	Protect(ctx context.Context, source string) error
	// Tombstones returns the IDs of the deleted streams that have locations, and whether this node is
	// the one to delete their objects.
	Tombstones() (ids []uint64, responsible bool)
	// ConfirmTombstone returns the locations of a deleted stream, once its deletion is certain.
	ConfirmTombstone(ctx context.Context, id uint64) ([]Location, error)
	DropTombstone(ctx context.Context, id uint64) error
}

// Node archives and exports the streams that this node hosts or leads. It implements stream.Archiver.
type Node struct {
	// These fields are immutable.
	opt     Options
	meta    Metadata
	clock   clocks.Clock
	buckets map[string]*bucket
	ctx     context.Context // ends at Close
	cancel  context.CancelFunc
	changed chan struct{}      // see MetadataChanged
	process [processBytes]byte // random; see ownerMarker

	cache        cache
	running      sync.WaitGroup
	exportMissed atomic.Uint64
	deletedGap   atomic.Pointer[ExportGap]

	attachMu sync.Mutex                 // guards dryRuns and streamArchive.job; taken before the other mutexes
	dryRuns  map[stream.Name]*attachJob // for streams that do not exist

	mu      sync.Mutex // guards streams, and orders running.Go before the end of ctx
	streams map[*streamArchive]bool
}

// New returns a Node. It starts no goroutine before Start or Open.
func New(o Options, meta Metadata, clock clocks.Clock) *Node {
	n := &Node{opt: o, meta: meta, clock: clock, buckets: map[string]*bucket{}, changed: make(chan struct{}, 1),
		streams: map[*streamArchive]bool{}, dryRuns: map[stream.Name]*attachJob{}}
	if o.Logger == nil {
		n.opt.Logger = slog.New(slog.DiscardHandler)
	}
	_, _ = rand.Read(n.process[:]) // it never fails
	n.ctx, n.cancel = context.WithCancel(context.Background())
	for name, store := range o.Stores {
		n.buckets[name] = newBucket(name, store)
	}
	return n
}

// Start begins to mark the stores as this node's, to delete the objects of deleted streams, and to tell streams when
// the archive is resumed.
func (n *Node) Start() {
	if len(n.buckets) > 0 {
		n.spawn(n.watchMetadata)
	}
	for _, b := range n.buckets {
		n.spawn(func() { n.keepOwnership(b) })
	}
}

// Close cancels all requests and waits for all goroutines. It may be called more than once.
func (n *Node) Close() {
	n.mu.Lock()
	n.cancel()
	n.mu.Unlock()
	n.running.Wait()
}

// spawn runs f on a goroutine that Close waits for. After Close, it does nothing and returns false.
func (n *Node) spawn(f func()) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ctx.Err() != nil {
		return false
	}
	n.running.Go(f)
	return true
}

// writable reports whether objects may be written and deleted, and local copies given up.
func (n *Node) writable() bool { return !n.meta.ReadOnly() }

func (n *Node) bucket(name string) (*bucket, error) {
	if b := n.buckets[name]; b != nil {
		return b, nil
	}
	return nil, &storeError{name, &Error{NotConfigured,
		fmt.Errorf("this node has no store named %q; configure archive.%s.bucket, or correct the policy", name, name)}}
}

func (n *Node) openStreams() []*streamArchive {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Keys(n.streams))
}

// Streams returns the status of the streams that this node hosts or leads and that have a policy or
// objects, sorted by virtual host and name.
func (n *Node) Streams() (all []StreamStatus) {
	for _, a := range n.openStreams() {
		if s, listed := a.status(); listed {
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(x, y StreamStatus) int {
		return cmp.Or(strings.Compare(x.VHost, y.VHost), strings.Compare(x.Name, y.Name))
	})
	return all
}

// Stream returns the status of the stream with the given queue ID, or false if Streams does not list it.
func (n *Node) Stream(id uint64) (StreamStatus, bool) {
	if a := n.openStream(id); a != nil {
		return a.status()
	}
	return StreamStatus{}, false
}

// openStream returns the archive of the stream with the given queue ID, or nil.
func (n *Node) openStream(id uint64) *streamArchive {
	n.mu.Lock()
	defer n.mu.Unlock()
	for a := range n.streams {
		if a.id == id {
			return a
		}
	}
	return nil
}

// Stats returns the node's statistics.
func (n *Node) Stats() Stats {
	deleted, _ := n.meta.Tombstones()
	s := Stats{ReadOnly: n.meta.ReadOnly(), DeletedStreams: len(deleted), ExportMissed: n.exportMissed.Load(),
		DeletedGap: n.deletedGap.Load().ifRecent(n.clock.Now())}
	s.CacheBytes, s.CacheHits, s.CacheMisses = n.cache.stats()
	for _, name := range slices.Sorted(maps.Keys(n.buckets)) {
		s.Stores = append(s.Stores, n.buckets[name].snapshot())
	}
	return s
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// pause waits for d, a signal on wake, or the end of ctx.
func pause(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-wake:
	case <-ctx.Done():
	}
}
