package message

import (
	"math/bits"
	"sync"
	"sync/atomic"
)

// Body is the memory of a large message body. It is reference-counted, because several queues and
// connections may hold the same body. The last Release makes the memory available for another body.
// If a Release is forgotten, the garbage collector frees the memory.
type Body struct {
	data []byte
	refs atomic.Int32
	pool *sync.Pool // where the last Release puts it; nil if it is not pooled
}

// NewBody returns a Body with one reference. data must not be modified afterwards.
func NewBody(data []byte) *Body {
	b := &Body{data: data}
	b.refs.Store(1)
	return b
}

// Bytes returns the body's contents. Only the caller of BodyPool.Get may write to them, and only
// before it shares the Body.
func (b *Body) Bytes() []byte { return b.data }

// Retain adds a reference and returns b.
func (b *Body) Retain() *Body {
	b.refs.Add(1)
	return b
}

// Release removes a reference. It does nothing if b is nil, and panics if there
// is no reference left.
func (b *Body) Release() {
	if b == nil {
		return
	}
	switch n := b.refs.Add(-1); {
	case n < 0:
		panic("message: Body.Release called with no reference left")
	case n == 0 && b.pool != nil:
		b.pool.Put(b)
	}
}

// Bodies of similar size share a pool, their size class. There are four classes between consecutive
// powers of two, so at most a fifth of a body's memory is unused.
const (
	minBodyBits        = 14 // the smallest class is for bodies slightly above 1<<14 bytes
	numDoublings       = 9  // classes end at 1<<(14+9); larger bodies are not pooled
	classesPerDoubling = 4
	maxPooledSize      = 1<<(minBodyBits+numDoublings) - 1
)

// BodyPool reuses the memory of bodies. Allocating a new megabyte for each large message would take
// more CPU time than everything else that the broker does with it, because the memory must be
// zeroed, mapped page by page and collected. The zero value is ready to use and safe for concurrent
// use.
type BodyPool struct {
	classes [numDoublings * classesPerDoubling]sync.Pool
}

// Get returns a Body of n bytes with one reference. Its contents are undefined.
func (p *BodyPool) Get(n int) *Body {
	class, size := sizeClass(n)
	if class < 0 {
		return NewBody(make([]byte, n))
	}
	pool := &p.classes[class]
	b, ok := pool.Get().(*Body)
	if !ok {
		b = &Body{data: make([]byte, size), pool: pool}
	}
	b.data = b.data[:n]
	b.refs.Store(1)
	return b
}

// sizeClass returns the size class for a body of n bytes and the capacity of bodies in that class.
// The class is -1 if n is too large to be pooled.
func sizeClass(n int) (class, size int) {
	if n > maxPooledSize {
		return -1, n
	}
	n = max(n, 1<<minBodyBits+1) - 1
	doubling := bits.Len(uint(n)) - 1
	step := 1 << doubling / classesPerDoubling
	within := (n - 1<<doubling) / step
	return (doubling-minBodyBits)*classesPerDoubling + within, 1<<doubling + (within+1)*step
}
