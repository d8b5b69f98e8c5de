package consumer

import (
	"maps"
	"slices"
)

// Rewound returns a snapshot of the consumer for a rebuilt stream, whose messages after seq may be
// different ones. The consumer forgets those, and delivers them as new. Its consumer sequence
// continues, so ordered clients see no gap.
func (m *Machine) Rewound(seq uint64) []byte {
	c := m.Clone()
	maps.DeleteFunc(c.pend, func(s uint64, _ pending) bool { return s > seq })
	maps.DeleteFunc(c.redeliv, func(s, _ uint64) bool { return s > seq })
	c.skip = newSeqList(slices.DeleteFunc(slices.Collect(c.skip.all()), func(s uint64) bool { return s > seq }))
	if c.sseq = min(c.sseq, seq+1); c.skip.len() == 0 && m.skip.len() > 0 {
		c.sseq = seq + 1
	}
	c.lastS, c.floorS, c.resume = min(c.lastS, seq), min(c.floorS, seq), min(c.resume, seq+1)
	if len(c.pend) == 0 && len(m.pend) > 0 {
		c.settle()
	}
	return c.Snapshot()
}
