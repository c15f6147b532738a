package mgmt

import (
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
)

// openSession opens a broker session in the path's virtual host, with the user's permissions. The
// caller must close it.
func (c *request) openSession() (*broker.Session, error) { return c.newSession(nil) }

// openConnectionSession is openSession for publishing and getting messages. RabbitMQ opens a
// connection for these, so the session counts against connection limits and emits connection
// events.
func (c *request) openConnectionSession() (*broker.Session, error) {
	return c.newSession(func(*message.Error) {})
}

func (c *request) newSession(closed func(*message.Error)) (*broker.Session, error) {
	if err := c.checkVHost(); err != nil {
		return nil, err
	}
	return c.sessionIn(c.vhost(), closed)
}

func (c *request) sessionIn(vhost string, closed func(*message.Error)) (*broker.Session, error) {
	s, err := c.broker().OpenSession(broker.SessionOptions{
		User: c.user, VHost: vhost, Name: c.r.RemoteAddr + " (management)", Context: c.r.Context(), Close: closed,
	})
	if err != nil {
		return nil, notAuthorised("Access refused.")
	}
	return s, nil
}

// checkVHost returns an error if the path names a virtual host that does not exist.
func (c *request) checkVHost() error {
	vhost, hasVHost := c.vars["vhost"]
	if _, err := c.broker().VHosts.Get(vhost); err == nil || !hasVHost {
		return nil
	}
	if c.r.Method == "GET" || c.r.Method == "DELETE" {
		return notFound()
	}
	return notFoundBecause("vhost_not_found")
}

// checkNode returns an error if the path names a node other than this one.
func (c *request) checkNode() error {
	if node, ok := c.vars["node"]; ok && node != c.srv.nodeName() {
		return notFound()
	}
	return nil
}

// readObjectInVHost is readObject for a path whose virtual host must exist. Like RabbitMQ, it
// checks the virtual host first.
func (c *request) readObjectInVHost(required ...string) (jsonBody, error) {
	if err := c.checkVHost(); err != nil {
		return nil, err
	}
	return c.readObject(required...)
}

// changeTopology runs a topology change in a new session, and waits until the change is stored.
func (c *request) changeTopology(change func(s *broker.Session, reply func(error))) error {
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	done := make(chan error, 1)
	change(s, func(err error) { done <- err })
	select {
	case err := <-done:
		return fromAMQPError(err)
	case <-c.r.Context().Done():
		return c.r.Context().Err()
	}
}

// allVHosts is a filter that selects every virtual host.
func allVHosts(string) bool { return true }

// listScope returns a filter for the virtual hosts that a list covers: the one in the path, or else
// all that the user may see.
func (c *request) listScope() func(string) bool {
	if vhost, ok := c.vars["vhost"]; ok {
		return func(name string) bool { return name == vhost }
	}
	return c.vhostFilter()
}
