package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
)

// bytesInFlight limits the payload that a publisher has under way. A limit on the number of
// messages alone would let large ones overflow the servers' queues.
const bytesInFlight = 8 << 20

// payloads is a series of random payloads of one size. They differ, so a reader can check that it
// has got the right one.
type payloads struct {
	size int
	pool []byte // each payload is a part of it
}

// payloadPlaces is the number of places in the pool at which a payload can begin. It is a prime, so
// the series visits them all.
const payloadPlaces = 16_777_213

func newPayloads(size int) payloads {
	pool := make([]byte, payloadPlaces+size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(pool) // never fails
	return payloads{size, pool}
}

// at returns payload i. The caller must not change it.
func (p payloads) at(i int) []byte {
	from := int64(i) * int64(p.size) % payloadPlaces
	return p.pool[from:][:p.size]
}

// check returns an error unless got is payload i.
func (p payloads) check(i int, got []byte) error {
	if !bytes.Equal(got, p.at(i)) {
		return fmt.Errorf("%w: %d bytes in place of payload %d", errNotAMessage, len(got), i)
	}
	return nil
}

// usePayloads makes the asynchronous publishes send random payloads of that size, and returns them.
func (e *env) usePayloads(size int) payloads {
	p := newPayloads(size)
	e.payload = p.at
	e.window = min(asyncWindow, bytesInFlight/size)
	return p
}
