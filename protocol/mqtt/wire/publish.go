package wire

// Publish is a PUBLISH packet from a client. Its slices alias the packet.
type Publish struct {
	QoS         byte
	Retain, Dup bool
	PacketID    uint16 // 0 with QoS 0
	Topic       []byte // empty only if there is a TopicAlias
	Properties  []byte // validated and still encoded, without their length; includes the topic alias
	Payload     []byte
	TopicAlias  uint16 // 0 = none
}

// ParsePublish decodes a PUBLISH packet into p.
func ParsePublish(h Header, body []byte, v Version, p *Publish) error {
	*p = Publish{QoS: h.Flags >> 1 & 3, Retain: h.Flags&FlagRetain != 0, Dup: h.Flags&FlagDup != 0}
	if err := checkPublishFlags(h.Flags, v); err != nil {
		return err
	}
	r := reader{b: body, packet: TypePublish}
	p.Topic = r.text("topic name")
	if hasWildcard(p.Topic) {
		r.fail(TopicNameInvalid, "the topic name contains a wildcard")
	}
	if p.QoS > 0 {
		p.PacketID = r.packetID()
	}
	if v == V5 {
		r.publishProperties(p)
	}
	if len(p.Topic) == 0 && p.TopicAlias == 0 {
		r.fail(ProtocolError, "the topic name is empty")
	}
	p.Payload = r.b
	return r.err
}

func (r *reader) publishProperties(publish *Publish) {
	if len(r.b) > 0 && r.b[0] == 0 { // most messages have no properties
		r.b = r.b[1:]
		return
	}
	p := r.properties(inPublish)
	publish.Properties = p.b
	for p.next() {
		switch p.id {
		case PropTopicAlias:
			publish.TopicAlias = uint16(p.number)
		case PropSubscriptionID: // MQTT-3.3.4-6
			p.fail(ProtocolError, "a client must not send a subscription identifier")
		}
	}
	r.finish(&p)
}

// ParseAck decodes a PUBACK, PUBREC, PUBREL or PUBCOMP packet. code is Success before 5.0.
func ParseAck(h Header, body []byte, v Version) (id uint16, code Code, err error) {
	r := reader{b: body, packet: h.Type}
	id = r.packetID()
	if v == V5 && len(r.b) > 0 {
		code = Code(r.uint8("reason code"))
	}
	if v == V5 && len(r.b) > 0 {
		p := r.properties(inAck)
		r.finish(&p)
	}
	return id, code, r.end()
}
