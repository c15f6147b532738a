package transport

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
)

// The range of inter-node protocol versions that this node speaks. A version also covers the contents
// of frames. MinProtocol is that of the latest release. What needs MaxProtocol waits until MixedCluster is false,
// unless the handshake negotiates it.
const (
	MinProtocol = 7
	MaxProtocol = 8
)

// Purpose identifies what a connection carries.
type Purpose byte

// Purposes of a connection. The values are part of the wire format.
const (
	ForFrames Purpose = iota + 1
	ForHTTP
	ForGossip
	ForPackets
	ForRelay // see relay.go
	ForCLI   // see cli.go
)

// Hello is the description of itself that a node sends at the start of each connection.
type Hello struct {
	Purpose        Purpose
	ClusterID      string // empty if the node belongs to no cluster
	Name           string
	Address        string // advertised address of its inter-node port
	NodeID         uint32 // within its cluster
	Incarnation    uint64
	DiskGeneration uint64 // lower than previously reported means that data was lost
	StorageEpoch   uint64 // initially 0; changes when the node resynchronizes after data loss
	Claim          Claim
	// Protocol is the highest version that both nodes speak. It is set only in a received Hello.
	Protocol int
}

// Claim is a dialer's assurance that the node that it dials is a member of its cluster. A dial alone does not prove
// that: the dialer's metadata may be stale, or the address may have passed to another node. The zero value claims
// nothing.
type Claim struct {
	Name    string // of the dialed member
	Running uint8  // how many members of the dialer's cluster are running
}

// Wire format of a Hello. Integers are big-endian. The fields up to and including the length are the same in all
// versions.
//
//	magic          8 bytes
//	protocol       u8 lowest, u8 highest version
//	length         u16, of the rest
//	purpose        u8
//	nonce          32 random bytes
//	node ID u32, incarnation u64, disk generation u64
//	cluster ID, name, address: each a u8 length and a string
//	storage epoch  u64
//	claim          optional: u8 running members, u8 length, name
const (
	magic           = "LEVERET\n"
	preambleLength  = len(magic) + 4
	nonceLength     = 32
	maxHelloSize    = 1024
	maxStringLength = 255
)

var (
	errMagic              = errors.New("received data is not a Leveret inter-node handshake")
	errMalformedHandshake = errors.New("malformed handshake")
)

// encode returns the Hello in wire format, with a new nonce.
func (hello *Hello) encode(maxProtocol byte) []byte {
	b := append(make([]byte, 0, 256), magic...)
	b = append(b, MinProtocol, maxProtocol, 0, 0, byte(hello.Purpose))
	b = append(b, make([]byte, nonceLength)...)
	rand.Read(b[len(b)-nonceLength:]) // never fails
	b = binary.BigEndian.AppendUint32(b, hello.NodeID)
	b = binary.BigEndian.AppendUint64(b, hello.Incarnation)
	b = binary.BigEndian.AppendUint64(b, hello.DiskGeneration)
	for _, text := range []string{hello.ClusterID, hello.Name, hello.Address} {
		b = append(append(b, byte(len(text))), text...)
	}
	b = binary.BigEndian.AppendUint64(b, hello.StorageEpoch)
	if c := hello.Claim; c.Name != "" {
		b = append(append(b, c.Running, byte(len(c.Name))), c.Name...)
	}
	binary.BigEndian.PutUint16(b[preambleLength-2:], uint16(len(b)-preambleLength))
	return b
}

// parseHello decodes the bytes after the preamble. It ignores trailing bytes, which a later version
// may add.
func parseHello(b []byte) (hello Hello, err error) {
	const fixed = 1 + nonceLength + 4 + 8 + 8
	if len(b) < fixed {
		return hello, errMalformedHandshake
	}
	hello.Purpose = Purpose(b[0])
	hello.NodeID = binary.BigEndian.Uint32(b[1+nonceLength:])
	hello.Incarnation = binary.BigEndian.Uint64(b[5+nonceLength:])
	hello.DiskGeneration = binary.BigEndian.Uint64(b[13+nonceLength:])
	b = b[fixed:]
	for _, text := range []*string{&hello.ClusterID, &hello.Name, &hello.Address} {
		if len(b) == 0 || len(b) < 1+int(b[0]) {
			return hello, errMalformedHandshake
		}
		end := 1 + int(b[0])
		*text, b = string(b[1:end]), b[end:]
	}
	if len(b) < 8 || hello.Name == "" {
		return hello, errMalformedHandshake
	}
	hello.StorageEpoch, b = binary.BigEndian.Uint64(b), b[8:]
	if len(b) > 2 && b[1] > 0 && len(b) >= 2+int(b[1]) {
		hello.Claim = Claim{Name: string(b[2 : 2+int(b[1])]), Running: b[0]}
	}
	return hello, nil
}

// stripAddresses removes the connection's addresses from a network error. The local port differs
// for each dial, which would defeat the deduplication of log lines for repeated failures.
func stripAddresses(err error) error {
	if o, ok := err.(*net.OpError); ok {
		return o.Err
	}
	return err
}

// readHello reads the other side's Hello. It also returns the raw bytes, which the proofs cover.
func readHello(r io.Reader, maxProtocol byte) (hello Hello, raw []byte, err error) {
	raw = make([]byte, preambleLength, 256)
	if _, err = io.ReadFull(r, raw[:len(magic)]); err != nil {
		return hello, nil, fmt.Errorf("%w: %w", errNoHandshake, stripAddresses(err))
	}
	if !bytes.Equal(raw[:len(magic)], []byte(magic)) {
		return hello, nil, errMagic
	}
	if _, err = io.ReadFull(r, raw[len(magic):]); err != nil {
		return hello, nil, fmt.Errorf("incomplete handshake: %w", stripAddresses(err))
	}
	length := int(binary.BigEndian.Uint16(raw[preambleLength-2:]))
	if length > maxHelloSize {
		return hello, nil, errMalformedHandshake
	}
	raw = append(raw, make([]byte, length)...)
	if _, err = io.ReadFull(r, raw[preambleLength:]); err != nil {
		return hello, nil, fmt.Errorf("incomplete handshake: %w", stripAddresses(err))
	}
	if lowest, highest := raw[len(magic)], raw[len(magic)+1]; lowest > maxProtocol || highest < MinProtocol {
		return hello, raw, refuse(ReasonProtocol,
			"incompatible inter-node protocol: the other node supports versions %d to %d, this node %d to %d; "+
				"this upgrade needs a full stop: stop all nodes, upgrade them, and start them again",
			lowest, highest, MinProtocol, maxProtocol)
	}
	hello, err = parseHello(raw[preambleLength:])
	hello.Protocol = int(min(raw[len(magic)+1], maxProtocol))
	return hello, raw, err
}

// The role is part of the HMAC input. Otherwise an attacker could reflect a node's own proof back
// to it. The values are part of the protocol.
const (
	roleDialer   = "dialler"
	roleAcceptor = "acceptor"
)

// transcript is what the proofs of a handshake cover.
type transcript struct {
	dialer, acceptor []byte // the Hellos
	binding          []byte // see Conn.encrypt
}

// proof returns an HMAC of the role, the transcript and result, keyed with a cluster secret.
func (t *transcript) proof(secret []byte, role string, result []byte) []byte {
	h := hmac.New(sha256.New, secret)
	for _, part := range [][]byte{[]byte(role), t.dialer, t.acceptor, slices.Concat(t.binding, result)} {
		h.Write(binary.BigEndian.AppendUint32(nil, uint32(len(part))))
		h.Write(part)
	}
	return h.Sum(nil)
}

// appendResult encodes the outcome of a handshake: reason u8, known u64, text. On the wire it is
// preceded by the acceptor's proof and by its own length as a u16.
func appendResult(b []byte, r *Refusal) []byte {
	b = append(b, byte(r.Reason))
	b = binary.BigEndian.AppendUint64(b, r.Known)
	return append(b, r.Text[:min(len(r.Text), maxStringLength)]...)
}

func parseResult(b []byte) (*Refusal, error) {
	if len(b) < 9 {
		return nil, errMalformedHandshake
	}
	return &Refusal{Reason: Reason(b[0]), Known: binary.BigEndian.Uint64(b[1:]), Text: string(b[9:])}, nil
}

func writeResult(w io.Writer, proof, result []byte) error {
	b := append(make([]byte, 0, 128), proof...)
	b = binary.BigEndian.AppendUint16(b, uint16(len(result)))
	_, err := w.Write(append(b, result...))
	return err
}

func readResult(r io.Reader) (proof, result []byte, err error) {
	header := make([]byte, sha256.Size+2)
	if _, err = io.ReadFull(r, header); err != nil {
		return nil, nil, fmt.Errorf("the other node did not complete the handshake: %w", stripAddresses(err))
	}
	length := int(binary.BigEndian.Uint16(header[sha256.Size:]))
	if length > maxHelloSize {
		return nil, nil, errMalformedHandshake
	}
	result = make([]byte, length)
	if _, err = io.ReadFull(r, result); err != nil {
		return nil, nil, fmt.Errorf("the other node did not complete the handshake: %w", stripAddresses(err))
	}
	return header[:sha256.Size], result, nil
}
