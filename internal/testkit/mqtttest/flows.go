package mqtttest

// NextID returns a new packet identifier.
func (c *Client) NextID() uint16 {
	c.lastID = c.lastID%65535 + 1
	return c.lastID
}

// TryConnect sends p as CONNECT and returns the CONNACK, which must be the server's first packet.
func (c *Client) TryConnect(p Packet) Packet {
	c.t.Helper()
	p.Type = Connect
	if c.Version == V5 {
		c.maxSize = p.Properties.Get(MaxPacketSize).Int
	}
	c.Send(p)
	if c.Connack = c.Next(); c.Connack.Type != Connack {
		c.t.Fatalf("the server's first packet is %v", c.Connack)
	}
	return c.Connack
}

// Connect is TryConnect for a connection that must be accepted. It returns c.
func (c *Client) Connect(p Packet) *Client {
	c.t.Helper()
	if ack := c.TryConnect(p); ack.Code != 0 {
		c.t.Fatalf("the connection was refused: %v", ack)
	}
	return c
}

// Disconnect sends DISCONNECT and waits until the server has closed the connection.
func (c *Client) Disconnect(properties ...Property) {
	c.t.Helper()
	c.Send(Packet{Type: Disconnect, Properties: properties})
	c.ExpectClose()
}

// Ping sends PINGREQ and waits for PINGRESP.
func (c *Client) Ping() {
	c.t.Helper()
	c.Send(Packet{Type: Pingreq})
	c.Expect(Pingresp)
}

// request sends p, with a new identifier unless it has one, and returns the response, which must repeat it.
func (c *Client) request(p Packet, response Type) Packet {
	c.t.Helper()
	if p.ID == 0 {
		p.ID = c.NextID()
	}
	c.Send(p)
	r := c.Expect(response)
	if r.ID != p.ID {
		c.t.Fatalf("the response to %v is %v", p, r)
	}
	return r
}

// TrySubscribe sends SUBSCRIBE and returns the codes of SUBACK.
func (c *Client) TrySubscribe(properties Properties, filters ...Filter) []byte {
	c.t.Helper()
	ack := c.request(Packet{Type: Subscribe, Properties: properties, Filters: filters}, Suback)
	if len(ack.Codes) != len(filters) {
		c.t.Fatalf("the response to %d filters is %v", len(filters), ack)
	}
	return ack.Codes
}

// Subscribe subscribes to one filter, which must be accepted, and returns the granted QoS.
func (c *Client) Subscribe(filter string, qos byte, properties ...Property) byte {
	c.t.Helper()
	code := c.TrySubscribe(properties, Filter{Topic: filter, QoS: qos})[0]
	if code > qos {
		c.t.Fatalf("subscribing to %q with QoS %d: code 0x%02X", filter, qos, code)
	}
	return code
}

// Unsubscribe sends UNSUBSCRIBE and returns the codes of UNSUBACK, which has none before 5.0.
func (c *Client) Unsubscribe(filters ...string) []byte {
	c.t.Helper()
	p := Packet{Type: Unsubscribe}
	for _, f := range filters {
		p.Filters = append(p.Filters, Filter{Topic: f})
	}
	return c.request(p, Unsuback).Codes
}

// TryPublish sends p as PUBLISH and completes the flow of its QoS. It returns the code of PUBACK or PUBREC.
func (c *Client) TryPublish(p Packet) byte {
	c.t.Helper()
	p.Type = Publish
	switch p.QoS {
	case 0:
		c.Send(p)
		return 0
	case 1:
		return c.request(p, Puback).Code
	}
	received := c.request(p, Pubrec)
	if received.Code < 0x80 {
		if complete := c.request(Packet{Type: Pubrel, ID: received.ID}, Pubcomp); complete.Code != 0 {
			c.t.Fatalf("the response to PUBREL is %v", complete)
		}
	}
	return received.Code
}

// Publish is TryPublish for a message that must be accepted.
func (c *Client) Publish(p Packet) {
	c.t.Helper()
	if code := c.TryPublish(p); code >= 0x80 {
		c.t.Fatalf("publishing to %q: code 0x%02X", p.Topic, code)
	}
}

// Ack completes the flow of a received PUBLISH.
func (c *Client) Ack(p Packet) {
	c.t.Helper()
	switch p.QoS {
	case 1:
		c.Send(Packet{Type: Puback, ID: p.ID})
	case 2:
		c.request(Packet{Type: Pubrec, ID: p.ID}, Pubrel)
		c.Send(Packet{Type: Pubcomp, ID: p.ID})
	}
}

// Receive returns the next PUBLISH after acknowledging it.
func (c *Client) Receive() Packet {
	c.t.Helper()
	p := c.Expect(Publish)
	c.Ack(p)
	return p
}
