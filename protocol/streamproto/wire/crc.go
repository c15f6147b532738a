package wire

import (
	"hash/crc32"
	"sync"
)

// JoinCRC returns the CRC-32 (IEEE) of two consecutive pieces from the CRC of each. A CRC is the remainder of a
// polynomial division, and appending n bytes multiplies the first piece by x^(8n).
func JoinCRC(first, second, secondSize uint32) uint32 {
	for i, powers := 0, bytePowers(); secondSize > 0; i, secondSize = i+1, secondSize>>1 {
		if secondSize&1 != 0 {
			first = multiply(first, powers[i])
		}
	}
	return first ^ second
}

// bytePowers returns x^(8 * 2^i) for each i.
var bytePowers = sync.OnceValue(func() *[32]uint32 {
	powers := [32]uint32{1 << (31 - 8)}
	for i := 1; i < len(powers); i++ {
		powers[i] = multiply(powers[i-1], powers[i-1])
	}
	return &powers
})

// multiply multiplies modulo the CRC's polynomial. The highest bit stands for x^0.
func multiply(a, b uint32) (product uint32) {
	for ; a != 0; a <<= 1 {
		product ^= b * (a >> 31)
		b = b>>1 ^ crc32.IEEE*(b&1)
	}
	return product
}
