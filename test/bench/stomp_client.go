package main

import (
	"bytes"
	"fmt"
)

// stompLoad is a minimal STOMP 1.2 client.
type stompLoad struct {
	// persistent messages have receipts, and the subscriber acknowledges each of them.
	persistent bool
}

const stompDestination = "destination:/queue/bench-stomp\n"

// readSTOMP returns the next frame, which must have the command and no NUL in its body.
func readSTOMP(c *rawConn, command string) ([]byte, error) {
	frame, err := c.in.ReadSlice(0)
	if err != nil {
		return nil, err
	}
	frame = bytes.TrimLeft(frame[:len(frame)-1], "\n")
	if len(frame) < len(command) || string(frame[:len(command)]) != command {
		return nil, fmt.Errorf("the broker sent %q instead of %s", frame, command)
	}
	return frame, nil
}

func (l stompLoad) login(c *rawConn, subscriber int) error {
	c.send([]byte("CONNECT\naccept-version:1.2\nhost:/\nlogin:guest\npasscode:guest\nheart-beat:0,0\n\n\x00"))
	if _, err := readSTOMP(c, "CONNECTED"); err != nil || subscriber < 0 {
		return err
	}
	mode := "ack:auto\n"
	if l.persistent {
		mode = fmt.Sprintf("ack:client-individual\nprefetch-count:%d\n", flowWindow)
	}
	c.send([]byte("SUBSCRIBE\nid:0\nreceipt:subscribed\n" + stompDestination + mode + "\n\x00"))
	return l.readConfirm(c)
}

func (l stompLoad) message(n int, body []byte) []byte {
	frame := fmt.Appendf(nil, "SEND\n%scontent-length:%d\n", stompDestination, len(body))
	if l.persistent {
		frame = fmt.Appendf(frame, "persistent:true\nreceipt:%d\n", n)
	}
	return fmt.Appendf(frame, "\n%s\x00", body)
}

func (l stompLoad) confirms() bool { return l.persistent }

func (l stompLoad) readConfirm(c *rawConn) error {
	_, err := readSTOMP(c, "RECEIPT")
	return err
}

func (l stompLoad) readDelivery(c *rawConn) ([]byte, error) {
	frame, err := readSTOMP(c, "MESSAGE")
	if err != nil {
		return nil, err
	}
	if l.persistent {
		_, id, _ := bytes.Cut(frame, []byte("\nack:"))
		id, _, _ = bytes.Cut(id, []byte("\n"))
		c.send(append(append(append(make([]byte, 0, 128), "ACK\nid:"...), id...), "\n\n\x00"...))
	}
	return frame[max(len(frame)-flowBodyBytes, 0):], nil
}

func (l stompLoad) logout(c *rawConn) error {
	c.send([]byte("DISCONNECT\nreceipt:disconnected\n\n\x00"))
	return l.readConfirm(c)
}
