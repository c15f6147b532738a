package archive

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/leveretmq/leveret/internal/stream"
)

const (
	parallelSummaries = 8
	tailBytes         = 512 << 10 // holds the last chunk of an object, unless that has a large message
	maxSampledChunks  = 16
)

// Summary describes the objects with one archive ID. It comes from the first and the last object, so it shows no gap.
type Summary struct {
	ID                  string
	Objects             int
	Bytes               int64
	First, End          uint64    // End is 0 if it is unknown
	FirstTime, LastTime int64     // in Unix milliseconds, or 0
	Manifest            *Manifest // nil if there is no valid one
	Sample              *Sample   // set only without a Manifest
	Err                 error     // why the summary is incomplete

	oldest  listedObject
	newest  []listedObject // several uploads can begin at one offset
	unsized []listed
}

// Sample helps to recognize a stream by its first message.
type Sample struct {
	Exchange, RoutingKey string
	Body                 []byte // its start
}

// List describes the archives in a store, sorted by ID. sample returns nil for a page without a message.
func (n *Node) List(ctx context.Context, store string, sample func(stream.Page) *Sample) ([]*Summary, error) {
	s, err := n.source(store)
	if err != nil {
		return nil, err
	}
	byID := map[string]*Summary{}
	if err := s.listObjects(ctx, streamsPrefix, func(o listedObject) error {
		if byID[o.id] == nil {
			byID[o.id] = &Summary{ID: o.id, First: o.first, oldest: o}
		}
		byID[o.id].add(o)
		return nil
	}); err != nil {
		return nil, err
	}
	manifests, manifestsErr := s.newestManifests(ctx)
	all := slices.SortedFunc(maps.Values(byID), func(x, y *Summary) int { return strings.Compare(x.ID, y.ID) })
	var running sync.WaitGroup
	slots := make(chan struct{}, parallelSummaries)
	for _, sum := range all {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			if l, ok := manifests[sum.ID]; ok {
				sum.Manifest, sum.Err = s.readManifest(ctx, l)
			}
			sum.Err = cmp.Or(sum.readStart(ctx, s, sample), sum.readEnd(ctx, s), sum.readSizes(ctx, s), sum.Err,
				manifestsErr)
		})
	}
	running.Wait()
	return all, ctx.Err()
}

func (sum *Summary) add(o listedObject) {
	if sum.Objects, sum.Bytes = sum.Objects+1, sum.Bytes+o.size; o.size == 0 {
		sum.unsized = append(sum.unsized, o.listed)
	}
	if o.first < sum.First {
		sum.First, sum.oldest = o.first, o
	}
	if len(sum.newest) == 0 || o.first == sum.newest[0].first {
		sum.newest = append(sum.newest, o)
	} else if o.first > sum.newest[0].first {
		sum.newest = append(sum.newest[:0], o)
	}
}

func (sum *Summary) readSizes(ctx context.Context, s source) error {
	for _, l := range sum.unsized {
		size, err := s.sizeOf(ctx, l)
		if err != nil {
			return err
		}
		sum.Bytes += size
	}
	return nil
}

func (sum *Summary) readStart(ctx context.Context, s source, sample func(stream.Page) *Sample) error {
	key, at, next := sum.oldest.key, int64(0), sum.First
	size, err := s.sizeOf(ctx, sum.oldest.listed)
	for i := 0; i < maxSampledChunks && at < size && sum.Sample == nil; i++ {
		data, err := s.get(ctx, key, at, chunkHeaderSize)
		if err == nil {
			data, err = s.get(ctx, key, at, min(chunkSize(data), size-at))
		}
		if err != nil {
			return err
		}
		p, ok := cutChunk(data)
		if !ok {
			return errCorrupt(key, next)
		}
		for b := range p.Batches() {
			sum.FirstTime = cmp.Or(sum.FirstTime, b.Time)
		}
		if sum.Manifest != nil {
			break
		}
		sum.Sample, at, next = sample(p), at+int64(len(data)), p.End
	}
	return err
}

func (sum *Summary) readEnd(ctx context.Context, s source) error {
	for _, o := range sum.newest {
		p, err := s.lastChunk(ctx, o)
		if err != nil {
			return err
		}
		for b := range p.Batches() {
			sum.End, sum.LastTime = max(sum.End, b.End()), max(sum.LastTime, b.Time)
		}
	}
	return nil
}

// lastChunk searches the end of an object for a chunk that reaches its last byte, because an object has no footer. It
// checks only one candidate, as a message can contain any number of them, and otherwise reads the whole object.
func (s source) lastChunk(ctx context.Context, o listedObject) (_ stream.Page, err error) {
	if o.size, err = s.sizeOf(ctx, o.listed); err != nil {
		return stream.Page{}, err
	}
	tail, err := s.get(ctx, o.key, max(o.size-tailBytes, 0), min(o.size, tailBytes))
	if err != nil {
		return stream.Page{}, err
	}
	for len(tail) > chunkHeaderSize && chunkSize(tail) != int64(len(tail)) {
		tail = tail[1:]
	}
	if p, ok := cutChunk(tail); ok {
		return p, nil
	}
	chunks, err := s.read(ctx, o, MaxOffset)
	if err != nil || len(chunks) == 0 {
		return stream.Page{}, err
	}
	return chunks[len(chunks)-1], nil
}

// Users returns, by archive ID, the streams on this node that upload under the ID or retain messages there. It ignores
// stores, because two names may refer to one bucket.
func (n *Node) Users() map[string][]stream.Name {
	users := map[string][]stream.Name{}
	for _, a := range n.openStreams() {
		_, s := a.snapshot()
		ids := map[string]bool{s.header.ID: true}
		for _, d := range s.objects.from(a.store.Status().Start) {
			ids[d.location().ID] = true
		}
		delete(ids, "")
		for id := range ids {
			users[id] = append(users[id], a.name)
		}
	}
	return users
}
