package broker

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/leveretmq/leveret/internal/message"
)

// random is a lock-free splitmix64 generator that is safe for concurrent use. It is good enough to
// spread messages, but not for secrets.
type random struct{ state atomic.Uint64 }

func (r *random) seed(from io.Reader) error {
	var seed [8]byte
	if _, err := io.ReadFull(from, seed[:]); err != nil {
		return fmt.Errorf("cannot seed the random number generator: %w", err)
	}
	r.state.Store(binary.LittleEndian.Uint64(seed[:]))
	return nil
}

func (r *random) next() uint64 {
	n := r.state.Add(0x9e3779b97f4a7c15)
	n = (n ^ n>>30) * 0xbf58476d1ce4e5b9
	n = (n ^ n>>27) * 0x94d049bb133111eb
	return n ^ n>>31
}

// generatedNameLen is the length of a generated name without its prefix.
const generatedNameLen = 22 // 16 bytes in base64

// generateName returns a unique name. As in RabbitMQ, it consists of prefix and 128 random bits.
func (b *Broker) generateName(prefix string) (string, error) {
	var raw [16]byte
	if _, err := io.ReadFull(b.opt.Rand, raw[:]); err != nil {
		return "", &message.Error{Code: message.InternalError, Text: "cannot generate a name",
			Cause: err, Connection: true}
	}
	return prefix + base64.RawURLEncoding.EncodeToString(raw[:]), nil
}
