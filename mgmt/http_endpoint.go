package mgmt

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"unicode/utf8"

	"github.com/gorilla/mux"
)

// route is an entry in the route table.
type route struct {
	method  string // GET also serves HEAD; every path serves OPTIONS
	path    string
	handler any // see http_typed.go
	access  accessLevel
	// inCluster runs instead of handler if the node has peers. It is nil if any node can respond
	// alone or handler queries the peers itself, and for paths with a {node} variable, which dispatch
	// forwards to that node.
	inCluster clusterHandler
}

// endpoint holds the routes of one path, by method.
type endpoint struct {
	path    string
	methods map[string]route
	allow   string
}

// groupByPath groups the routes by path. It preserves their order, because the first matching path
// wins.
func groupByPath(table []route) []*endpoint {
	var all []*endpoint
	byPath := map[string]*endpoint{}
	for _, r := range table {
		e := byPath[r.path]
		if e == nil {
			e = &endpoint{path: r.path, methods: map[string]route{}}
			byPath[r.path] = e
			all = append(all, e)
		}
		e.methods[r.method] = r
	}
	for _, e := range all {
		e.allow = e.allowed()
	}
	return all
}

// allowed returns the value of the Allow header, with the methods in RabbitMQ's order.
func (e *endpoint) allowed() string {
	var names []string
	for _, m := range []string{http.MethodGet, http.MethodPut, http.MethodPost, http.MethodDelete} {
		if _, ok := e.methods[m]; !ok {
			continue
		}
		if m == http.MethodGet {
			names = append(names, http.MethodHead)
		}
		names = append(names, m)
	}
	return strings.Join(append(names, http.MethodOptions), ", ")
}

// newRequest hides the request body until it is admitted, and sets the headers that all API responses have.
func (s *Server) newRequest(w http.ResponseWriter, r *http.Request) *request {
	o := &s.opt.API
	h := w.Header()
	h.Set("Vary", "accept, accept-encoding, origin")
	h.Set("Content-Security-Policy", "script-src 'self'; object-src 'self'")
	h.Set("X-Content-Type-Options", "nosniff")
	o.setHeaders(h)
	o.setCORSHeaders(h, r)
	peer, _ := r.Context().Value(peerCallerKey{}).(*peerCaller)
	c := &request{srv: s, w: w, r: r.WithContext(r.Context()), peer: peer}
	c.r.Body, c.object = http.NoBody, func() (jsonBody, error) { return jsonBody{}, nil }
	if r.ContentLength != 0 {
		// admitBody refuses a longer body by its length, and refuse then discards it.
		c.upload = http.MaxBytesReader(w, r.Body, max(o.maxBodyBytes(), min(r.ContentLength, maxDiscardedBytes)))
	}
	return c
}

// serve handles a request for the endpoint's path. The checks run in RabbitMQ's order: method,
// authentication, authorization, and then the Accept header.
func (e *endpoint) serve(c *request) {
	method := c.r.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}
	r, ok := e.methods[method]
	if !ok {
		e.serveOtherMethod(c)
		return
	}
	succeeded := false
	defer c.memory.release()
	defer func() { c.finish(succeeded) }()
	err := r.serve(c)
	if succeeded = err == nil; !succeeded {
		c.refuse(err)
	}
}

// serveOtherMethod responds to OPTIONS, which browsers send as a CORS preflight request, and to
// methods that the path does not support.
func (e *endpoint) serveOtherMethod(c *request) {
	h := c.w.Header()
	h.Set("Allow", e.allow)
	h.Set("Content-Length", "0")
	switch {
	case c.r.Method != http.MethodOptions:
		c.w.WriteHeader(http.StatusMethodNotAllowed)
		return
	case h.Get("Access-Control-Allow-Origin") != "":
		h.Set("Access-Control-Allow-Methods", e.allow)
	}
	if c.srv.opt.API.Restrictions.AllowHeader { // RFC 9110 requires Allow only with 405
		h.Del("Allow")
	}
}

func (r *route) serve(c *request) error {
	if err := c.parse(); err != nil {
		return err
	}
	needs, isStream := r.access&^streamed, r.access&streamed != 0
	if needs != accessPublic {
		if err := c.loginFor(needs); err != nil {
			return err
		}
		if err := c.checkRestrictions(r.path); err != nil {
			return err
		}
		if err := c.authorize(needs); err != nil {
			return err
		}
	}
	if err := r.admitBody(c); err != nil {
		return err
	}
	if err := r.parseSeen(c); err != nil {
		return err
	}
	if err := r.checkInput(c); err != nil {
		return err
	}
	if !isStream && !c.acceptsJSON() {
		return statusOnly(http.StatusNotAcceptable)
	}
	if isStream && c.r.Method == http.MethodHead {
		return nil // the handler would stream a discarded body forever
	}
	return r.dispatch(c)
}

// parse decodes the path variables and the query. Unlike RabbitMQ, it rejects names that are not
// valid UTF-8 in requests that can create objects: AMQP clients could not use such a name, and JSON
// would display a different one.
func (c *request) parse() error {
	c.vars = map[string]string{}
	for name, encoded := range mux.Vars(c.r) {
		v, err := url.PathUnescape(encoded)
		if err != nil {
			return badRequest("the path has invalid percent-encoding")
		}
		if creates := c.r.Method == http.MethodPut || c.r.Method == http.MethodPost; creates && !utf8.ValidString(v) {
			return badRequest("the path is not valid UTF-8")
		}
		c.vars[name] = v
	}
	var err error
	if c.query, err = url.ParseQuery(c.r.URL.RawQuery); err != nil {
		return badRequest("the query string is malformed or has invalid percent-encoding")
	}
	if len(c.query.Get("columns")) > maxColumnsBytes {
		return badField("columns", fmt.Sprintf("must have at most %d bytes", maxColumnsBytes))
	}
	return nil
}

// maxColumnsBytes limits the work that a query adds to each row of a list.
const maxColumnsBytes = 8 << 10

func (c *request) acceptsJSON() bool {
	accept := c.r.Header.Get("Accept")
	if accept == "" || c.r.Method != http.MethodGet {
		return true
	}
	for _, kind := range strings.Split(accept, ",") {
		kind, _, _ = strings.Cut(kind, ";")
		switch strings.TrimSpace(kind) {
		case "*/*", "application/*", "application/json", "application/bigint":
			return true
		}
	}
	return false
}
