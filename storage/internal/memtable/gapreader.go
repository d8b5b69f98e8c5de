package memtable

// GapSet records which sequences hold no message. It is for code that reads a disk store without a
// table.
type GapSet struct{ g gapSet }

// NewGapSet returns the GapSet for a disk store's bitmaps of deleted sequences (pages) and its long
// gaps (spans).
func NewGapSet(pages map[uint64]*Page, spans []Span) *GapSet {
	return &GapSet{gapSet{pages: pages, spans: spans}}
}

// Contains reports whether seq holds no message.
func (g *GapSet) Contains(seq uint64) bool { return g.g.contains(seq) }

// Next returns the lowest sequence from seq up to last that holds a message.
func (g *GapSet) Next(seq, last uint64) (uint64, bool) { return g.g.next(seq, last) }

// PageLen is the number of sequences that a Page covers.
const PageLen = pageBits

// NextSeq returns the lowest sequence of t from seq on that holds a message.
func NextSeq(t *Table, seq uint64) (uint64, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.msgs == 0 {
		return 0, false
	}
	return t.gaps.next(max(seq, t.first), t.last)
}

// EndAt advances t's last sequence to last, and sets the time of the last appended message, which
// may have been removed since.
func EndAt(t *Table, last uint64, lastTime int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.skip(last)
	t.lastTime = lastTime
}
