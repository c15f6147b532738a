package cluster

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// A replica that catches up fetches responses of about 1 MiB, or of one message of any size. The
// time for a response is not limited, only the time without progress.
//
// After an interruption the receiver repeats its request, with the length and hash of the bytes
// that it has. If the new response begins with the same bytes, the sender replies 206 with the
// rest. Otherwise it replies 200 with the whole response. The sender keeps no state.
const (
	transferIdleTimeout = 10 * time.Second       // a transfer fails after this long without progress
	attemptIdleTimeout  = 5 * time.Second        // a connection is replaced after this long without progress
	transferBackoff     = 250 * time.Millisecond // between two attempts

	readSize         = 4 << 10 // the least space for one read
	maxPreallocation = 4 << 20 // the most that is allocated before the data has arrived

	headerHave = "Leveret-Have-Length"
	headerHash = "Leveret-Have-Sha256"
)

var errIdle = fmt.Errorf("no data arrived for %v", attemptIdleTimeout)

func hashOf(b []byte) string { return fmt.Sprintf("%x", sha256.Sum256(b)) }

// writeResumable writes the part of a response that the receiver does not have yet.
func writeResumable(w http.ResponseWriter, r *http.Request, resp []byte) {
	status := http.StatusOK
	have, err := strconv.Atoi(r.Header.Get(headerHave))
	if err == nil && have > 0 && have <= len(resp) && r.Header.Get(headerHash) == hashOf(resp[:have]) {
		status, resp = http.StatusPartialContent, resp[have:]
	}
	w.Header().Set("Content-Length", strconv.Itoa(len(resp)))
	w.WriteHeader(status)
	_, _ = w.Write(resp) // the receiver notices a truncated response
}

// transfer fetches one response from another node. It is not safe for concurrent use.
type transfer struct {
	via        http.RoundTripper
	node, path string
	request    []byte
	stop       <-chan struct{} // closed when this node stops

	received     []byte
	furthest     int       // the greatest length that received has reached
	lastProgress time.Time // when furthest last grew
}

// run returns the whole response. It retries only a transfer that has received data: the caller can
// repeat any other at no cost, and may have to ask another node by then.
func (t *transfer) run() ([]byte, error) {
	for {
		final, err := t.attempt()
		if err == nil {
			return t.received, nil
		}
		if final || t.furthest == 0 || time.Since(t.lastProgress) >= transferIdleTimeout {
			return nil, fmt.Errorf("transfer from node %s failed after %d bytes: %w", t.node, len(t.received), err)
		}
		if !clocks.Sleep(transferBackoff, t.stop) {
			return nil, err
		}
	}
}

// attempt sends the request once. final reports whether repeating it would be pointless.
func (t *transfer) attempt() (final bool, err error) {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	idle := time.AfterFunc(attemptIdleTimeout, func() { cancel(errIdle) })
	defer idle.Stop()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://node"+t.path, bytes.NewReader(t.request))
	if err != nil {
		return true, err
	}
	r.Host = t.node
	if len(t.received) > 0 {
		r.Header.Set(headerHave, strconv.Itoa(len(t.received)))
		r.Header.Set(headerHash, hashOf(t.received))
	}
	resp, err := t.via.RoundTrip(r)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		t.received = t.received[:0]
	case http.StatusPartialContent:
	default:
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // the status is the error in any case
		return true, fmt.Errorf("%s: %s", resp.Status, bytes.TrimSpace(text))
	}
	// Growing in small steps would copy a long response many times.
	t.received = slices.Grow(t.received, int(min(max(resp.ContentLength, 0), maxPreallocation))+readSize)
	return t.read(resp.Body, idle)
}

// read appends a body to received, and restarts the idle timer whenever bytes arrive.
func (t *transfer) read(body io.Reader, idle *time.Timer) (final bool, err error) {
	for {
		select {
		case <-t.stop:
			return true, errors.New("this node is stopping")
		default:
		}
		t.received = slices.Grow(t.received, readSize)
		n, err := body.Read(t.received[len(t.received):cap(t.received)])
		if n > 0 {
			idle.Reset(attemptIdleTimeout)
		}
		if t.received = t.received[:len(t.received)+n]; len(t.received) > t.furthest {
			t.furthest, t.lastProgress = len(t.received), time.Now()
		}
		if err == io.EOF {
			return false, nil
		}
		if err != nil {
			return false, err
		}
	}
}
