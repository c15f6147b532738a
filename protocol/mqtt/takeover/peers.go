package takeover

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"
)

// Path is the inter-node endpoint at which a Registry serves the other nodes. A node without MQTT
// responds with 404, which means that it has no claims.
const Path = "/mqtt/takeover"

const (
	maxBatch = 4096 // requests in one HTTP request
	// batchWait is how long a node waits for releases before it responds. It is short, because the next
	// batch waits meanwhile.
	batchWait    = 20 * time.Millisecond
	batchTimeout = 5 * time.Second // for one HTTP request

	requestBytes  = 33 // key, time and origin of the stamp, reason
	responseBytes = 9  // outcome, time

	// hasUser is added to the reason of a request that request.only follows.
	hasUser         = 0x80
	maxRequestBytes = requestBytes + len(key{})
)

// request asks a node to evict its claim of a client ID. It may be repeated.
type request struct {
	key    key
	stamp  Stamp
	reason Reason
	only   key // unless it is zero, the request evicts only a claim of this user
}

// outcome is a node's response to a request.
type outcome byte

const (
	outcomeFree    outcome = iota // the node has no claim
	outcomeClosing                // its claim is evicted but not released; ask again
	outcomeLost                   // it has a later claim that is still pending
	// outcomeStale means that the node has granted a later claim. If the requester is not evicted, that
	// claim never reached the requester's node, whose clock is behind. The requester takes a new stamp.
	outcomeStale
	outcomeForeign // its claim is another user's; see request.only
)

type response struct {
	node    string
	outcome outcome
	time    uint64 // the clock of the node
}

// inquiry is a request in an outbox.
type inquiry struct {
	request
	responses chan<- response // has space for the response; nil for a repeated claim
}

// askPeers evicts the claims of the other nodes, and waits until they are released. It gives up on the
// nodes that have not responded for responseTimeout, and on all nodes at the deadline.
func (c *Claim) askPeers(ctx context.Context, peers []string, q request, deadline time.Time) error {
	if len(peers) == 0 {
		return nil
	}
	r := c.r
	responses := make(chan response, len(peers))
	ask := func(node string, after uint64) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if !c.evicted && after > c.stamp.Time {
			c.stamp = r.nextStamp(after)
		}
		q.stamp = c.stamp
		r.post(node, inquiry{q, responses})
	}
	for _, node := range peers {
		ask(node, 0)
	}
	timeout := time.NewTimer(min(r.responseTimeout, time.Until(deadline)))
	defer timeout.Stop()
	for waiting := len(peers); waiting > 0; {
		select {
		case res := <-responses:
			switch res.outcome {
			case outcomeLost:
				return ErrLost
			case outcomeForeign:
				return ErrForeign
			case outcomeStale:
				ask(res.node, res.time+1)
			case outcomeClosing:
				ask(res.node, 0)
			default:
				waiting--
				continue
			}
			if time.Now().After(deadline) {
				return nil
			}
			timeout.Reset(min(r.responseTimeout, time.Until(deadline)))
		case <-timeout.C:
			return nil
		case <-c.lost:
			return ErrLost
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// post adds an inquiry to a node's outbox. It is sent even if its claim stops waiting, so a slow node
// still closes its connection. mu must be held.
func (r *Registry) post(node string, q inquiry) {
	if r.closing.Err() != nil {
		if q.responses != nil {
			q.responses <- response{node: node}
		}
		return
	}
	box, running := r.outboxes[node]
	r.outboxes[node] = append(box, q)
	if !running {
		r.senders.Go(func() { r.send(node) })
	}
}

// send empties a node's outbox. The inquiries that arrive during one HTTP request form the next batch.
func (r *Registry) send(node string) {
	for {
		r.mu.Lock()
		box := r.outboxes[node]
		if len(box) == 0 {
			delete(r.outboxes, node)
			r.mu.Unlock()
			return
		}
		r.outboxes[node] = nil
		r.mu.Unlock()
		for batch := range slices.Chunk(box, maxBatch) {
			body, err := r.exchange(node, batch)
			if err != nil {
				r.mu.Lock()
				delete(r.informed, node)
				r.mu.Unlock()
			}
			for i, q := range batch {
				res := response{node: node} // a node that cannot be asked counts as free
				if err == nil {
					b := body[i*responseBytes:]
					res.outcome, res.time = outcome(b[0]), binary.BigEndian.Uint64(b[1:])
				}
				if q.responses != nil {
					q.responses <- res
				} else if res.outcome == outcomeStale {
					r.execute(q.request)
				}
			}
		}
	}
}

// exchange sends a batch to a node and returns the encoded responses.
func (r *Registry) exchange(node string, batch []inquiry) ([]byte, error) {
	body := make([]byte, 0, len(batch)*requestBytes)
	for _, q := range batch {
		body = q.appendTo(body)
	}
	ctx, cancel := context.WithTimeout(r.closing, batchTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://node"+Path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Host = node
	req.Header["Idempotency-Key"] = nil // lets the transport retry if an idle connection was closed
	res, err := r.opt.Transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	want := len(batch) * responseBytes
	got, err := io.ReadAll(io.LimitReader(res.Body, int64(want)+1024)) // to the end, so that the connection is reused
	if err == nil && (res.StatusCode != http.StatusOK || len(got) != want) {
		err = fmt.Errorf("unexpected response with status %d and %d bytes", res.StatusCode, len(got))
	}
	return got, err
}

func (q request) appendTo(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, q.key[:]...), q.stamp.Time)
	dst = binary.BigEndian.AppendUint64(dst, q.stamp.Origin)
	if q.only != (key{}) {
		return append(append(dst, byte(q.reason)|hasUser), q.only[:]...)
	}
	return append(dst, byte(q.reason))
}

// parseRequests decodes a batch, and reports whether it is valid.
func parseRequests(b []byte) (batch []request, ok bool) {
	for len(b) >= requestBytes {
		q := request{key: key(b), stamp: Stamp{binary.BigEndian.Uint64(b[16:]), binary.BigEndian.Uint64(b[24:])},
			reason: Reason(b[32] &^ hasUser)}
		size := requestBytes
		if b[32]&hasUser != 0 {
			if size = maxRequestBytes; len(b) < size {
				return nil, false
			}
			q.only = key(b[requestBytes:])
		}
		batch, b = append(batch, q), b[size:]
	}
	return batch, len(b) == 0 && len(batch) <= maxBatch
}

// ServeHTTP handles a batch of requests from another node.
func (r *Registry) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, req.Body, int64(maxBatch*maxRequestBytes)))
	batch, ok := parseRequests(body)
	if err != nil || !ok {
		http.Error(w, "invalid takeover request", http.StatusBadRequest)
		return
	}
	var e evictions
	out := r.respond(nil, batch, &e)
	e.notify()
	if len(e.releases) > 0 {
		awaitReleases(e.releases)
		e = evictions{}
		out = r.respond(out[:0], batch, &e)
		e.notify()
	}
	_, _ = w.Write(out) // the other node treats a failure as a node that is down
}

// respond executes a batch of requests, and appends their responses to dst.
func (r *Registry) respond(dst []byte, batch []request, e *evictions) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, q := range batch {
		if r.isForeign(q) {
			dst = binary.BigEndian.AppendUint64(append(dst, byte(outcomeForeign)), r.clock)
			continue
		}
		before, result := len(e.releases), outcomeFree
		switch later := r.evict(q, e); {
		case later != nil && later.lost != nil:
			result = outcomeLost
		case later != nil:
			result = outcomeStale
		case len(e.releases) > before:
			result = outcomeClosing
		}
		dst = binary.BigEndian.AppendUint64(append(dst, byte(result)), r.clock)
	}
	return dst
}

// awaitReleases waits for at most batchWait.
func awaitReleases(releases []chan struct{}) {
	timeout := time.NewTimer(batchWait)
	defer timeout.Stop()
	for _, released := range releases {
		select {
		case <-released:
		case <-timeout.C:
			return
		}
	}
}
