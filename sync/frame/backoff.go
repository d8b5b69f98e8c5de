package frame

// Encrypted or compressed messages do not shrink, and trying takes a tenth of an edge's time. After
// tryEvery large batches in a row that did not shrink, only one in tryEvery is tried.
const (
	largeBatch = MaxPayload / 2 // bytes
	tryEvery   = 8
)

// backoff counts the large batches since compression last made one smaller.
type backoff uint

// try counts a batch, and reports whether to compress it.
func (n *backoff) try() bool {
	before := *n
	*n++
	return before < tryEvery || before%tryEvery == 0
}

func (n *backoff) shrunk() { *n = 0 }
