package mqtttest

import "encoding/binary"

// Encode returns the bytes of a packet. It does not validate it.
func (p Packet) Encode(v Version) []byte {
	first := byte(p.Type)<<4 | p.Type.flags()
	if p.Type == Publish {
		first |= bit(p.Dup, 3) | p.QoS<<1 | bit(p.Retain, 0)
	}
	return Frame(first, p.Body(v))
}

// Frame returns a packet that has any first byte and body.
func Frame(first byte, body []byte) []byte {
	return append(binary.AppendUvarint([]byte{first}, uint64(len(body))), body...)
}

// Body returns the bytes of a packet that follow its fixed header.
func (p Packet) Body(v Version) []byte {
	id := binary.BigEndian.AppendUint16(nil, p.ID)
	switch p.Type {
	case Connect:
		return p.connectBody(v)
	case Connack:
		return p.Properties.appendList([]byte{bit(p.SessionPresent, 0), p.Code}, v)
	case Publish:
		b := appendString(nil, p.Topic)
		if p.QoS > 0 {
			b = append(b, id...)
		}
		return append(p.Properties.appendList(b, v), p.Payload...)
	case Puback, Pubrec, Pubrel, Pubcomp:
		return p.appendReason(id, v)
	case Subscribe, Unsubscribe:
		b := p.Properties.appendList(id, v)
		for _, f := range p.Filters {
			if b = appendString(b, f.Topic); p.Type == Subscribe {
				b = append(b, f.QoS|bit(f.NoLocal, 2)|bit(f.RetainAsPublished, 3)|f.RetainHandling<<4)
			}
		}
		return b
	case Suback, Unsuback:
		return append(p.Properties.appendList(id, v), p.Codes...)
	case Disconnect, Auth:
		return p.appendReason(nil, v)
	}
	return nil
}

func (p Packet) connectBody(v Version) []byte {
	name := "MQTT"
	if v == V31 {
		name = "MQIsdp"
	}
	flags := bit(p.UserName != "", 7) | bit(p.Password != "", 6) | bit(p.CleanStart, 1)
	if w := p.Will; w != nil {
		flags |= bit(w.Retain, 5) | w.QoS<<3 | 1<<2
	}
	level := byte(v)
	if p.Bridge {
		level |= 0x80
	}
	b := binary.BigEndian.AppendUint16(append(appendString(nil, name), level, flags), p.KeepAlive)
	b = appendString(p.Properties.appendList(b, v), p.ClientID)
	if w := p.Will; w != nil {
		b = appendString(appendString(w.Properties.appendList(b, v), w.Topic), w.Payload)
	}
	for _, s := range []string{p.UserName, p.Password} {
		if s != "" {
			b = appendString(b, s)
		}
	}
	return b
}

// appendReason appends the reason code and the properties in their shortest form.
func (p Packet) appendReason(b []byte, v Version) []byte {
	switch {
	case v != V5 || p.Code == 0 && len(p.Properties) == 0:
		return b
	case len(p.Properties) == 0 && p.Type != Auth:
		return append(b, p.Code)
	}
	return p.Properties.appendList(append(b, p.Code), v)
}

// Encode returns the bytes of the properties, without their length.
func (ps Properties) Encode() []byte {
	var b []byte
	for _, p := range ps {
		b = append(b, byte(p.ID))
		switch p.ID.encoding() {
		case oneByte:
			b = append(b, byte(p.Int))
		case twoBytes:
			b = binary.BigEndian.AppendUint16(b, uint16(p.Int))
		case fourBytes:
			b = binary.BigEndian.AppendUint32(b, p.Int)
		case variable:
			b = binary.AppendUvarint(b, uint64(p.Int))
		case text, binaryData:
			b = appendString(b, p.Text)
		case pair:
			b = appendString(appendString(b, p.Name), p.Text)
		}
	}
	return b
}

func (ps Properties) appendList(b []byte, v Version) []byte {
	if v != V5 {
		return b
	}
	list := ps.Encode()
	return append(binary.AppendUvarint(b, uint64(len(list))), list...)
}

func appendString(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(s))), s...)
}

func bit(set bool, position int) byte {
	if set {
		return 1 << position
	}
	return 0
}
