package sink

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/history"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// pending is what a writer has read after its position.
type pending struct {
	through uint64
	passed  uint64 // see [State.Passed]
	sources sourcePositions
	recopy  *recopy // precedes the next message, and ends the batch

	rows             []Row
	bytes            int
	gap, possibleGap gap
	control, noEdge  uint64 // see [State]

	perSubject map[string]int64 // counts the rows, if the stream removes messages by subject
	crowded    bool             // a subject has used half of its limit, or a rollup has removed a row's message
	ttl        time.Duration    // the shortest of the rows, or 0
}

// add appends a message of a stream with the configuration cfg, or sets p.recopy.
func (p *pending) add(m *storage.Message, cfg *api.StreamConfig) {
	p.skipTo(m.Seq - 1)
	if len(cfg.Sources) > 0 {
		p.recopy = p.sources.advance(m.Header, cfg.Sources)
	}
	if p.recopy != nil {
		return
	}
	p.through = m.Seq
	if stream.IsControl(m.Header, m.Data) { // each firing of a schedule is a message of its own
		p.control++
		return
	}
	p.addRow(m, cfg)
	p.noteRisk(m, cfg)
}

func (p *pending) addRow(m *storage.Message, cfg *api.StreamConfig) {
	row := NewRow(m)
	if row.Edge == "" && (len(cfg.Subjects) == 0 || hasHeader(m, "Nats-Stream-Source") || hasHeader(m, "Nats-Stream")) {
		p.noEdge++
		row.UnknownEdge = true
	}
	p.rows, p.bytes = append(p.rows, row), p.bytes+row.Size()
}

// noteRisk records what may remove the rows' messages from the middle of the stream. m is the last of them.
func (p *pending) noteRisk(m *storage.Message, cfg *api.StreamConfig) {
	if ttl := stream.TTL(cfg, m.Header); ttl > 0 {
		p.ttl = min(cmp.Or(p.ttl, ttl), ttl)
	}
	if cfg.MaxMsgsPer <= 0 && !cfg.AllowRollup {
		return
	}
	if p.perSubject == nil {
		p.perSubject = map[string]int64{}
	}
	subject := p.rows[len(p.rows)-1].Subject
	p.perSubject[subject]++
	n := p.perSubject[subject]
	rollup, _ := wire.HeaderValue(m.Header, stream.HeaderRollup)
	nearsSubjectLimit := cfg.MaxMsgsPer > 0 && n >= cfg.MaxMsgsPer/2
	replacesRows := len(rollup) > 0 && n > 1 // patience sees a rollup of the whole stream
	if nearsSubjectLimit || replacesRows {
		p.crowded = true
	}
}

// drop turns the row with a sequence into a gap.
func (p *pending) drop(seq uint64) {
	if i := slices.IndexFunc(p.rows, func(r Row) bool { return r.Seq == seq }); i >= 0 {
		p.bytes -= p.rows[i].Size()
		p.rows = slices.Delete(p.rows, i, i+1)
		p.gap.include(seq)
	}
}

// skipTo records that the stream has no further message up to seq.
func (p *pending) skipTo(seq uint64) {
	p.possibleGap.add(p.through+1, min(seq, p.passed))
	p.gap.add(max(p.through, p.passed)+1, seq)
	p.through = seq
}

func (p *pending) full(l Limits) bool {
	enoughRows := l.Rows > 0 && len(p.rows) >= l.Rows
	return p.recopy != nil || p.bytes >= l.Bytes || enoughRows
}

// patience returns how long the first row may wait for more. It is less than every if the stream's
// limits come near, because a kill would lose the rows that only the writer has.
func (p *pending) patience(every time.Duration, cfg *api.StreamConfig, st storage.State) time.Duration {
	n := len(p.rows)
	half := func(used int, limit int64) bool { return limit > 0 && int64(used) >= limit/2 }
	removed := n > 0 && (st.First > p.rows[0].Seq || st.Msgs < uint64(n))
	nearsLimit := p.crowded || half(n, cfg.MaxMsgs) || half(p.bytes, cfg.MaxBytes)
	if removed || nearsLimit {
		every = min(every, minPatience)
	}
	for _, age := range []time.Duration{cfg.MaxAge, p.ttl} {
		if age > 0 {
			every = min(every, max(age/2, minPatience))
		}
	}
	return every
}

// unwritten is a batch that a writer has read but not committed. Its successor continues with it,
// because the stream may no longer have the messages.
type unwritten struct {
	pending
	after    uint64 // the sequence that precedes the batch
	identity string // of the stream
	epochs   []byte // in which the batch was read
}

// follows reports whether u is the next batch for a position in the history h.
func (u *unwritten) follows(p *Position, h *streamView, l Limits) bool {
	shared := history.Shared(history.DecodeList(u.epochs).Through(u.through), h.epochs, h.last).Through
	sameHistory := u.identity == h.identity && shared == u.through
	samePosition := u.after == p.Sequence && u.passed == p.State.Passed
	fits := l.Rows == 0 || len(u.rows) <= l.Rows
	return sameHistory && samePosition && fits
}

func hasHeader(m *storage.Message, key string) bool {
	value, _ := wire.HeaderValue(m.Header, key)
	return len(value) > 0
}
