package exchange

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/internal/message"
)

// The hashes in this file decide which queue a message goes to. They must stay
// the same in every version and on every node.

// Offset basis and prime of the 64-bit FNV-1a hash.
const (
	fnvOffset = 0xcbf29ce484222325
	fnvPrime  = 0x100000001b3
)

// fnvAdd adds data to an FNV-1a hash.
func fnvAdd(hash uint64, data []byte) uint64 {
	for _, c := range data {
		hash = (hash ^ uint64(c)) * fnvPrime
	}
	return hash
}

// mix is the finalizer of splitmix64. It spreads each input bit over all output bits.
func mix(n uint64) uint64 {
	n += 0x9e3779b97f4a7c15
	n = (n ^ n>>30) * 0xbf58476d1ce4e5b9
	n = (n ^ n>>27) * 0x94d049bb133111eb
	return n ^ n>>31
}

// propertyFlag returns the flag of the property that a hash-property argument names, or 0 if the
// value is not a supported property.
func propertyFlag(name any) uint16 {
	switch name {
	case "correlation_id":
		return message.FlagCorrelationID
	case "message_id":
		return message.FlagMessageID
	case "timestamp":
		return message.FlagTimestamp
	}
	return 0
}

// hash hashes the part of m that src selects. All messages that lack that part get the same hash.
// The type of a header is included, as in RabbitMQ, so 1 as a short and 1 as a long may go to
// different queues.
func (src *hashSource) hash(m Message) uint64 {
	hash := uint64(fnvOffset)
	switch {
	case src.property != 0:
		hash = fnvAdd(hash, encodedProperty(m.Props, src.property))
	case src.header != "":
		// On an error the headers before the malformed one have been visited.
		_ = message.ScanTable(m.Headers, func(name []byte, typ byte, value []byte) bool {
			if string(name) != src.header {
				return true
			}
			hash = fnvAdd((hash^uint64(typ))*fnvPrime, value)
			return false
		})
	default:
		hash = fnvAdd(hash, m.Key)
	}
	return mix(hash)
}

// encodedProperty returns the encoding of one property in a property list: a string with its length
// byte, or a timestamp. It returns nil if the property is absent. It avoids message.ScanProperties,
// which would validate all headers again for each message.
func encodedProperty(props []byte, flag uint16) []byte {
	if len(props) < 2 {
		return nil
	}
	flags, rest := binary.BigEndian.Uint16(props), props[2:]
	for f := uint16(message.FlagContentType); f != 0; f >>= 1 {
		if flags&f == 0 {
			continue
		}
		size := 1
		switch {
		case f == message.FlagDeliveryMode || f == message.FlagPriority:
		case f == message.FlagTimestamp:
			size = 8
		case f == message.FlagHeaders:
			if len(rest) < 4 {
				return nil
			}
			size = 4 + int(binary.BigEndian.Uint32(rest))
		case len(rest) > 0:
			size = 1 + int(rest[0])
		}
		if size > len(rest) {
			return nil
		}
		if f == flag {
			return rest[:size]
		}
		rest = rest[size:]
	}
	return nil
}
