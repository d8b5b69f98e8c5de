package table

// GapSet records which sequences hold no message. It is for code that reads a disk store without a
// table.
type Gone struct{ g gone }

// NewGapSet returns the set of the pages and spans read from a disk store.
func NewGone(pages map[uint64]*Page, spans []Span) *Gone {
	return &Gone{gone{pages: pages, spans: spans}}
}

// Contains reports whether seq holds no message.
func (g *Gone) Contains(seq uint64) bool { return g.g.contains(seq) }

// Next returns the lowest sequence from seq up to last that holds a message.
func (g *Gone) Next(seq, last uint64) (uint64, bool) { return g.g.next(seq, last) }

// PageLen is the number of sequences that a Page covers.
const PageLen = pageBits

// NextSeq returns the lowest sequence of t from seq on that holds a message.
func NextSeq(t *Table, seq uint64) (uint64, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.msgs == 0 {
		return 0, false
	}
	return t.gone.next(max(seq, t.first), t.last)
}

// EndAt skips to last and sets the time of the last appended message, which may have been removed.
func EndAt(t *Table, last uint64, lastTime int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.skip(last)
	t.lastTime = lastTime
}
