package frame

import "math/rand/v2"

// An incarnation number has two parts. The generation starts at 1 and rises each time the exported
// stream diverges from the hub. The run identifies one run of the edge's program.
//
//	┌──────────────────┬────────────────────────────────┐
//	│ generation 16 bit│ run 48 bit                     │
//	└──────────────────┴────────────────────────────────┘
//
// The run rises by random steps, so two clones of a store never send under the same number. Numbers
// below 1<<48 are legacy numbers: plain generation counters from edges of the first version.
const (
	runBits = 48
	runStep = 1 << 32
)

// IncarnationEnd is the last sequence that was sent under an incarnation.
type IncarnationEnd struct {
	Incarnation uint64
	Through     uint64
}

// Generation returns how often the stream had diverged from the hub before this incarnation, plus
// one. Status and logs show this number in place of the incarnation.
func Generation(incarnation uint64) uint64 {
	if IsLegacy(incarnation) {
		return incarnation
	}
	return incarnation >> runBits
}

// IsLegacy reports whether an edge of the first version chose the number. A clone of its store may
// then use the same number.
func IsLegacy(incarnation uint64) bool { return incarnation < 1<<runBits }

// NextIncarnation draws a random incarnation number that is greater than after. If cut is true, the
// stream has diverged from the hub, and the number's generation part rises.
func NextIncarnation(after uint64, cut bool) uint64 {
	step := 1 + rand.Uint64N(runStep)
	generation := max(Generation(after), 1)
	if cut {
		generation++
	}
	if generation >= 1<<(64-runBits) || !cut && !IsLegacy(after) {
		return after + step
	}
	return generation<<runBits + step
}
