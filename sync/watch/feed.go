package watch

import (
	"context"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/sources"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
	"petiole/sync/export"
)

// scanAtOnce is how many messages a feed reads from its stream in one call.
const scanAtOnce = 4096

// Export describes an export, or its part in one local stream.
type Export struct {
	Account, Stream, To string
	Subjects            subject.Set // if Stream is empty
	plan.ExportSettings
	// Locate says where the export is.
	Locate func() Place
	// EndHolds ends the values that the export's rule holds for some sources, and returns when that is durable.
	EndHolds func(sources.Selector) error
}

// Place is an export's position in its local stream.
type Place struct {
	Source   export.Source // may be nil
	Only     []string      // the exported subjects; nil: all
	Through  uint64        // the hub or the rule has the messages up to here
	Draining bool          // new messages go to another stream, which the export does not read yet
}

// Feed passes an export's messages to its table. A rule's reducer calls Add and Advance. Without a rule the
// cursor calls Observe, because a stream may remove what the hub has. The feed reads the rest itself.
type Feed struct {
	export Export
	table  *table

	// The table has had the messages of this stream up to this sequence. Its mutex guards both.
	uid  [16]byte
	seen uint64
}

// Add takes a message that a rule has read.
func (f *Feed) Add(m sources.Message) {
	f.table.mu.Lock()
	defer f.table.mu.Unlock()
	f.table.core.Add(m)
}

// Advance records that the table needs no message of a stream up to seq. It returns the highest such sequence.
func (f *Feed) Advance(uid [16]byte, seq uint64) uint64 {
	f.table.mu.Lock()
	defer f.table.mu.Unlock()
	f.advance(uid, seq)
	return f.seen
}

func (f *Feed) advance(uid [16]byte, seq uint64) (moved bool) {
	moved = uid != f.uid || seq > f.seen
	if moved {
		f.uid, f.seen = uid, seq
	}
	return moved
}

// Observe takes a stream's message for an export without a rule, unless the table has had it.
func (f *Feed) Observe(uid [16]byte, m storage.Message) {
	f.table.mu.Lock()
	defer f.table.mu.Unlock()
	if f.advance(uid, m.Seq) && !stream.IsControl(m.Header, m.Data) {
		f.table.core.Add(sources.Message{Subject: m.Subject, Time: min(m.Time, time.Now().UnixNano())}) // timestamps do not follow a clock back
	}
}

// Summary describes the table's failing sources, and counts its watched ones. Only the first feed of a table does.
// f may be nil.
func (f *Feed) Summary() (*sources.Summary, sources.Census) {
	if f == nil || f != f.table.feeds[0] {
		return nil, sources.Census{}
	}
	f.table.mu.Lock()
	defer f.table.mu.Unlock()
	return f.table.summary, f.table.core.Census()
}

// catchUp reads the messages that wait for the hub. It returns the time before which the table has had all
// messages, and at most limit.
func (f *Feed) catchUp(ctx context.Context, limit time.Time) time.Time {
	p := f.export.Locate()
	switch {
	case p.Source == nil, f.export.ExpectEach == "":
		return limit
	case p.Draining:
		return time.Time{}
	}
	uid, last := p.Source.UID(), p.Source.DurableState().Last
	for seen := f.Advance(uid, p.Through); seen < last; {
		left, through := scanAtOnce, last
		err := storage.RangeIntact(p.Source, seen+1, func(m storage.Message) bool {
			if f.export.Reduce != "" { // the reducer has not come so far
				limit = time.Unix(0, min(m.Time, limit.UnixNano()))
				return false
			}
			if p.Only == nil || subject.MatchesAny(p.Only, m.Subject) {
				f.Observe(uid, m)
			}
			left--
			if left == 0 {
				through = m.Seq
			}
			return left > 0
		})
		switch {
		case err != nil, ctx.Err() != nil: // the export reports an unreadable stream
			return time.Time{}
		case f.export.Reduce != "":
			return limit
		}
		seen = f.Advance(uid, through)
	}
	return limit
}
