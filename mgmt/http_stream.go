package mgmt

import (
	"context"
	"net/http"
)

// chunkSize is the size in bytes at which a streamed response is flushed.
const chunkSize = 64 << 10

// chunkWriter sends a response while it is being rendered. It holds a slot of the renderLimiter
// while rendering, and releases the slot while it sends a chunk. A slow client therefore costs only
// the memory of one chunk, and does not block other responses.
type chunkWriter struct {
	s       *Server
	ctx     context.Context // the request's context
	w       http.ResponseWriter
	gzip    *gzipStream // nil if the response is not compressed
	hasSlot bool        // it holds a slot of the renderLimiter
	sent    int         // number of chunks sent
}

// acquire waits for a render slot. It fails if the client disconnects.
func (cw *chunkWriter) acquire() error {
	err := cw.s.limiter.acquire(cw.ctx, cw.sent)
	cw.hasSlot = err == nil
	return err
}

// release gives up the render slot, if the writer holds one.
func (cw *chunkWriter) release() {
	if cw.hasSlot {
		cw.hasSlot = false
		cw.s.limiter.release()
	}
}

// negotiateGzip enables compression if the client accepts it. It must be called before the first
// chunk is sent.
func (cw *chunkWriter) negotiateGzip(r *http.Request) {
	if acceptsGzip(r) {
		cw.w.Header().Set("Content-Encoding", "gzip")
		cw.gzip = &gzipStream{}
	}
}

// send releases the render slot and sends a chunk.
func (cw *chunkWriter) send(b []byte, last bool) error {
	if cw.gzip != nil {
		b = cw.gzip.compress(b, last)
	}
	cw.sent++
	cw.release()
	_, err := cw.w.Write(b)
	return err
}

// Write sends a chunk that is not the last, and then waits for a new render slot.
func (cw *chunkWriter) Write(b []byte) (int, error) {
	if err := cw.send(b, false); err != nil {
		return 0, err
	}
	return len(b), cw.acquire()
}

// jsonStream is a JSON response that is sent in chunks. A response that fits in one chunk is sent
// whole, with a Content-Length.
type jsonStream struct {
	chunkWriter
	c    *request
	b    []byte // rendered but not yet sent
	done bool   // rendering should stop; see flush
}

// streamJSON responds with the output of write. If write fails before the first chunk is sent,
// streamJSON returns the error. A later failure aborts the response.
func (c *request) streamJSON(write func(js *jsonStream) error) error {
	js := &jsonStream{chunkWriter: chunkWriter{s: c.srv, ctx: c.r.Context(), w: c.w}, c: c}
	defer js.release()
	if err := js.acquire(); err != nil {
		return err
	}
	switch err := write(js); {
	case err != nil && js.hasStarted():
		c.srv.opt.Logger.Error("management API request failed", "path", c.r.URL.EscapedPath(), "err", err)
		panic(http.ErrAbortHandler) // so that the client sees a truncated response
	case err != nil:
		return err
	}
	js.release()
	switch {
	case !js.hasStarted():
		return c.respondRaw(js.b)
	case !js.done:
		_ = js.send(js.b, true) // fails only if the client has disconnected
	}
	return nil
}

// hasStarted reports whether a chunk has been sent, after which the status cannot change.
func (js *jsonStream) hasStarted() bool { return js.sent > 0 }

// isFull reports whether the caller should flush.
func (js *jsonStream) isFull() bool { return len(js.b) >= chunkSize }

// flush sends the rendered bytes. It returns false if rendering should stop, because the client has
// disconnected or the method is HEAD.
func (js *jsonStream) flush() bool {
	if !js.hasStarted() {
		js.w.Header().Set("Cache-Control", "no-cache")
		js.w.Header().Set("Content-Type", "application/json")
		js.negotiateGzip(js.c.r)
	}
	_, err := js.Write(js.b)
	js.b = js.b[:0]
	js.done = err != nil || js.c.r.Method == http.MethodHead
	return !js.done
}
