// Package crcspan computes the CRC-32C of any range of a buffer in nearly constant time.
//
// A search for records in damaged data must try every byte as a start, with whatever length is
// stored there. Checksumming each candidate in full would be quadratic, and crafted lengths could
// make it take hours.
package crcspan

import (
	"hash/crc32"
	"sync"
)

// step is the distance between the stored prefix checksums, in bytes.
const step = 64

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Sums holds a buffer and the checksums of its prefixes. The buffer must not change.
type Sums struct {
	b  []byte
	at []uint32 // at[i] is the checksum of the first i*step bytes
}

// New computes the prefix checksums of b in one pass.
func New(b []byte) *Sums {
	s := &Sums{b: b, at: make([]uint32, len(b)/step+1)}
	for i := 1; i < len(s.at); i++ {
		s.at[i] = crc32.Update(s.at[i-1], castagnoli, b[(i-1)*step:i*step])
	}
	return s
}

// Update returns crc32.Update of seed with b[from:to].
func (s *Sums) Update(seed uint32, from, to int) uint32 {
	if to-from <= 2*step {
		return crc32.Update(seed, castagnoli, s.b[from:to])
	}
	// A CRC is linear: the checksum of b[:to] is the XOR of the checksum of b[from:to] and the
	// checksum of b[:from], shifted by to-from bytes.
	return s.beginning(to) ^ carry(s.beginning(from)^seed, to-from)
}

// beginning returns the checksum of the first n bytes.
func (s *Sums) beginning(n int) uint32 {
	return crc32.Update(s.at[n/step], castagnoli, s.b[n/step*step:n])
}

// powers[k][v] is x^(8n) modulo the CRC polynomial, for n = v << 8k. Polynomials use crc32's bit
// order: the highest bit is x^0.
var powers = sync.OnceValue(func() *[8][256]uint32 {
	const one, x8 = 1 << 31, 1 << (31 - 8)
	var p [8][256]uint32
	unit := uint32(x8)
	for k := range p {
		p[k][0] = one
		for v := 1; v < len(p[k]); v++ {
			p[k][v] = multiply(p[k][v-1], unit)
		}
		unit = multiply(p[k][255], unit)
	}
	return &p
})

// multiply returns the product of two polynomials modulo the CRC polynomial.
func multiply(a, b uint32) (r uint32) {
	for ; a != 0; a <<= 1 {
		r ^= b & uint32(int32(a)>>31)
		b = b>>1 ^ crc32.Castagnoli&-(b&1)
	}
	return r
}

// carry shifts a checksum by n bytes: it multiplies sum by x^(8n).
func carry(sum uint32, n int) uint32 {
	p := powers()
	for k := 0; n > 0; n, k = n>>8, k+1 {
		if v := n & 255; v != 0 {
			sum = multiply(p[k][v], sum)
		}
	}
	return sum
}
