package mgmt

import (
	"slices"

	"github.com/leveretmq/leveret/protocol/frontend"
)

// This file lists the connections, publishers and consumers of the stream protocol, with the paths
// and fields of RabbitMQ's plugin rabbitmq_stream_management.

// streamConnectionRows returns the stream protocol connections among connectionRows.
func (c *request) streamConnectionRows() []*connectionRow {
	return slices.DeleteFunc(c.connectionRows(), func(v *connectionRow) bool { return v.Stream == nil })
}

func (c *request) streamConnections() error {
	if err := c.checkVHost(); err != nil {
		return err
	}
	return respondPage(c, connectionColumns, c.streamConnectionRows())
}

// findStreamConnection is findConnection for a stream protocol connection in the path's virtual
// host.
func (c *request) findStreamConnection() (*connectionRow, error) {
	v, err := c.findConnection()
	if err == nil && (v.Stream == nil || v.VHost != c.vhost()) {
		return nil, notFound()
	}
	return v, err
}

func (c *request) getStreamConnection() error {
	v, err := c.findStreamConnection()
	if err != nil {
		return err
	}
	return respondRow(c, connectionColumns, v)
}

func (c *request) closeStreamConnection() error {
	if _, err := c.findStreamConnection(); err != nil {
		return err
	}
	return c.closeConnection()
}

// streamClientScope returns the local connections whose publishers or consumers the path selects.
// It fails if the path names a virtual host, stream or connection that does not exist.
func (c *request) streamClientScope() ([]*connectionRow, error) {
	if _, named := c.vars["connection"]; named {
		v, err := c.findStreamConnection()
		return []*connectionRow{v}, err
	}
	if err := c.checkVHost(); err != nil {
		return nil, err
	}
	// A user without access to the virtual host must not learn which streams it has.
	if name, named := c.vars["queue"]; named && (c.isMonitor() || c.hasVHostAccess(c.vhost())) {
		if _, exists := c.broker().Views.Queue(c.vhost(), name); !exists {
			return nil, notFound()
		}
	}
	return c.streamConnectionRows(), nil
}

// selectsStream reports whether the path names a stream, or no stream at all.
func (c *request) selectsStream(name string) bool {
	wanted, named := c.vars["queue"]
	return !named || wanted == name
}

// streamDetails identifies the connection inside a publisher or consumer.
func (c *connectionRow) streamDetails() object {
	return append(connectionDetails(&c.ConnectionView), field{"user", c.User}, field{"node", c.req.srv.nodeName()})
}

// streamPublisherRow is a row in a list of stream protocol publishers.
type streamPublisherRow struct {
	*frontend.StreamPublisherView
	conn *connectionRow
}

var streamPublisherColumns = []column[streamPublisherRow]{
	{"queue", func(p streamPublisherRow) any { return resourceName{p.conn.VHost, p.Stream}.object() }},
	{"connection_details", func(p streamPublisherRow) any { return p.conn.streamDetails() }},
	{"publisher_id", func(p streamPublisherRow) any { return int(p.ID) }},
	{"reference", func(p streamPublisherRow) any { return p.Reference }},
	{"published", func(p streamPublisherRow) any { return p.Published }},
	{"confirmed", func(p streamPublisherRow) any { return p.Confirmed }},
	{"errored", func(p streamPublisherRow) any { return p.Errored }},
	{"client_name", func(p streamPublisherRow) any { return p.conn.alias() }}, // Leveret extension
}

func (c *request) streamPublishers() error {
	conns, err := c.streamClientScope()
	if err != nil {
		return err
	}
	var all []streamPublisherRow
	for _, conn := range conns {
		for i := range conn.Stream.Publishers {
			if p := &conn.Stream.Publishers[i]; c.selectsStream(p.Stream) {
				all = append(all, streamPublisherRow{p, conn})
			}
		}
	}
	return respondPage(c, streamPublisherColumns, all)
}

// streamConsumerRow is a row in a list of stream protocol consumers.
type streamConsumerRow struct {
	*frontend.StreamConsumerView
	conn *connectionRow
}

var streamConsumerColumns = []column[streamConsumerRow]{
	{"queue", func(k streamConsumerRow) any { return resourceName{k.conn.VHost, k.Stream}.object() }},
	{"connection_details", func(k streamConsumerRow) any { return k.conn.streamDetails() }},
	{"subscription_id", func(k streamConsumerRow) any { return int(k.ID) }},
	{"credits", func(k streamConsumerRow) any { return k.Credits }},
	{"consumed", func(k streamConsumerRow) any { return k.Consumed }},
	{"offset", func(k streamConsumerRow) any { return k.Offset }},
	{"offset_lag", func(k streamConsumerRow) any { return k.Lag }},
	{"active", func(k streamConsumerRow) any { return k.Active }},
	{"activity_status", func(k streamConsumerRow) any { return k.ActivityStatus }},
	{"properties", func(k streamConsumerRow) any { return k.Properties }},
	{"client_name", func(k streamConsumerRow) any { return k.conn.alias() }}, // Leveret extension
}

func (c *request) streamConsumers() error {
	conns, err := c.streamClientScope()
	if err != nil {
		return err
	}
	var all []streamConsumerRow
	for _, conn := range conns {
		for i := range conn.Stream.Consumers {
			if k := &conn.Stream.Consumers[i]; c.selectsStream(k.Stream) {
				all = append(all, streamConsumerRow{k, conn})
			}
		}
	}
	return respondPage(c, streamConsumerColumns, all)
}
