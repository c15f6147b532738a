package main

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
)

// mqttLoad is a minimal MQTT 5.0 client. A client library would use the CPU that the broker needs.
type mqttLoad struct {
	name       string // the topic, and the start of the client IDs
	qos        byte
	persistent bool   // the subscribers' sessions outlast their connections, and with QoS 2 the publisher's
	inFlight   uint16 // the subscribers' Receive Maximum; 0 leaves the limit to the broker
	resume     bool   // connect without Clean Start
	will       bool
}

// The first bytes of the packets.
const (
	mqttConnect, mqttConnack, mqttPublish, mqttPuback = 0x10, 0x20, 0x30, 0x40
	mqttSubscribe, mqttSuback, mqttDisconnect         = 0x82, 0x90, 0xe0
	mqttPubrec, mqttPubrel, mqttPubcomp               = 0x50, 0x62, 0x70
)

// The identifiers of the properties.
const mqttSessionExpiry, mqttReceiveMaximum = 0x11, 0x21

func mqttPacket(first byte, parts ...[]byte) []byte {
	body := slices.Concat(parts...)
	return append(binary.AppendUvarint([]byte{first}, uint64(len(body))), body...)
}

func mqttString(s string) []byte {
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(s))), s...)
}

// readMQTT returns the body of the next packet, which must start with the byte first and have at least minSize bytes.
func readMQTT(c *rawConn, first byte, minSize int) ([]byte, error) {
	got, err := c.in.ReadByte()
	if err != nil {
		return nil, err
	}
	size, err := binary.ReadUvarint(c.in)
	if err != nil {
		return nil, err
	}
	body, err := readBytes(c.in, int(size))
	if err == nil && (got != first || len(body) < minSize) {
		err = fmt.Errorf("the broker sent the packet %#x instead of %#x: %q", got, first, body)
	}
	return body, err
}

func (l mqttLoad) login(c *rawConn, subscriber int) error {
	const userPassword, cleanStart, willWithQoS1 = 0xc0, 0x02, 0x0c
	var properties, will []byte
	flags := byte(userPassword | cleanStart)
	if l.resume {
		flags &^= cleanStart
	}
	if l.will {
		flags |= willWithQoS1
		will = slices.Concat([]byte{0}, mqttString("status/"+l.name), mqttString("offline"))
	}
	if l.persistent && (subscriber >= 0 || l.qos == 2) {
		properties = binary.BigEndian.AppendUint32(append(properties, mqttSessionExpiry), 3600)
	}
	if l.inFlight > 0 {
		properties = binary.BigEndian.AppendUint16(append(properties, mqttReceiveMaximum), l.inFlight)
	}
	c.send(mqttPacket(mqttConnect, mqttString("MQTT"), []byte{5, flags, 0, 0, byte(len(properties))},
		properties, mqttString(l.name+strconv.Itoa(subscriber)), will, mqttString("guest"), mqttString("guest")))
	connack, err := readMQTT(c, mqttConnack, 2)
	if err == nil && connack[1] != 0 {
		err = fmt.Errorf("CONNACK has the reason code %#x", connack[1])
	}
	if err != nil || subscriber < 0 {
		return err
	}
	c.send(mqttPacket(mqttSubscribe, []byte{0, 1, 0}, mqttString("bench/"+l.name), []byte{l.qos}))
	suback, err := readMQTT(c, mqttSuback, 4)
	if err == nil && suback[len(suback)-1] != l.qos {
		err = fmt.Errorf("SUBACK has the reason code %#x", suback[len(suback)-1])
	}
	return err
}

func (l mqttLoad) message(n int, body []byte) []byte {
	var id []byte
	if l.qos > 0 {
		id = binary.BigEndian.AppendUint16(nil, uint16(n+1))
	}
	return mqttPacket(mqttPublish|l.qos<<1, mqttString("bench/"+l.name), id, []byte{0}, body)
}

func (l mqttLoad) confirms() bool { return l.qos > 0 }

// readMQTTAck returns the packet ID of an acknowledgement, which must report success.
func readMQTTAck(c *rawConn, first byte) ([]byte, error) {
	ack, err := readMQTT(c, first, 2)
	if err == nil && len(ack) > 2 && ack[2] != 0 {
		err = fmt.Errorf("the acknowledgement %#x has the reason code %#x", first, ack[2])
	}
	return ack, err
}

// answerMQTT responds to acknowledgements that start with the byte first, until another packet is next.
func answerMQTT(c *rawConn, first, response byte) error {
	for {
		if next, err := c.in.Peek(1); err != nil || next[0] != first {
			return err
		}
		id, err := readMQTTAck(c, first)
		if err != nil {
			return err
		}
		c.send([]byte{response, 2, id[0], id[1]})
	}
}

func (l mqttLoad) readConfirm(c *rawConn) (err error) {
	if l.qos == 1 {
		_, err = readMQTTAck(c, mqttPuback)
	} else if err = answerMQTT(c, mqttPubrec, mqttPubrel); err == nil {
		_, err = readMQTTAck(c, mqttPubcomp)
	}
	return err
}

func (l mqttLoad) readDelivery(c *rawConn) ([]byte, error) {
	ack := byte(mqttPuback)
	if l.qos == 2 {
		ack = mqttPubrec
		if err := answerMQTT(c, mqttPubrel, mqttPubcomp); err != nil {
			return nil, err
		}
	}
	p, err := readMQTT(c, mqttPublish|l.qos<<1, flowBodyBytes)
	if err != nil {
		return nil, err
	}
	if l.qos > 0 {
		id := p[2+len("bench/")+len(l.name):]
		c.send([]byte{ack, 2, id[0], id[1]})
	}
	return p[len(p)-flowBodyBytes:], nil
}

// logout also ends the session, so that it gets no messages of a later run.
func (l mqttLoad) logout(c *rawConn) error {
	c.send(mqttPacket(mqttDisconnect, []byte{0, 5, mqttSessionExpiry, 0, 0, 0, 0}))
	return c.awaitClose()
}
