package exports

import (
	"encoding/binary"
	"slices"
	"sync"

	"petiole/internal/jetstream/exportdata"
)

// Sent remembers the chain points that this process has produced under one incarnation, until a hub
// acknowledges them. A hub with any other point shows that the process itself has gone back, as with a
// virtual machine's snapshot. Sent is safe for concurrent use.
type Sent struct {
	mu      sync.Mutex
	acked   uint64
	batches []sentBatch // ascending
}

type sentBatch struct {
	first, last uint64
	points      Points
}

// Points abbreviates the chain at each place in a batch where a hub may stop. A full hub stores only a part.
type Points []uint32

func abbreviate(c exportdata.Chain) uint32 { return binary.LittleEndian.Uint32(c[:]) }

// Add appends a point, unless it is the latest one.
func (p *Points) Add(c exportdata.Chain) {
	if n, short := len(*p), abbreviate(c); n == 0 || (*p)[n-1] != short {
		*p = append(*p, short)
	}
}

// Add records a batch, and copies its points. It replaces other contents that an earlier attempt had from first on.
func (s *Sent) Add(first uint64, end exportdata.ChainPoint, points Points) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.batches); n > 0 && s.batches[n-1].last >= first {
		if s.has(end) {
			return
		}
		s.batches = slices.DeleteFunc(s.batches, func(b sentBatch) bool { return b.first >= first })
	}
	s.batches = append(s.batches, sentBatch{first, end.Through, slices.Clone(points)})
}

// Acknowledge forgets the points up to through. It returns the highest sequence that was ever acknowledged.
func (s *Sent) Acknowledge(through uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.acked = max(s.acked, through)
	for len(s.batches) > 0 && s.batches[0].last <= s.acked {
		s.batches[0], s.batches = sentBatch{}, s.batches[1:]
	}
	return s.acked
}

// Has reports whether p was produced by this process, or lies within what a hub has acknowledged to it.
func (s *Sent) Has(p exportdata.ChainPoint) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.has(p)
}

func (s *Sent) has(p exportdata.ChainPoint) bool {
	return p.Through <= s.acked || slices.ContainsFunc(s.batches, func(b sentBatch) bool {
		return b.first <= p.Through && p.Through <= b.last && slices.Contains(b.points, abbreviate(p.Chain))
	})
}
