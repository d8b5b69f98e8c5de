package export

import (
	"cmp"
	"encoding/json"
	"math"
	"slices"
	"strings"
	"sync"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
	"petiole/storage"
	"petiole/sync/frame"
)

// A restored stream copies its sources' later messages again. With several inputs they return in
// another order, so no sequence divides what the hub has from what it lacks. The hub's tails show
// how far it has each source. The export lists the messages up to there, and sends them as gaps.

// Repeats lists the messages of a restored stream that the hub has under other sequences.
type Repeats struct {
	// After is the hub's incarnation when the list was made, or 0. The list holds only while the hub
	// has a later one: a restored hub may lack these messages.
	After uint64         `json:"after"`
	Spans []storage.Span `json:"spans,omitempty"` // ascending
}

// search returns the spans that end at or after seq.
func (r *Repeats) search(seq uint64) []storage.Span {
	i, _ := slices.BinarySearchFunc(r.Spans, seq, func(s storage.Span, seq uint64) int { return cmp.Compare(s.Last, seq) })
	return r.Spans[i:]
}

// within reports whether a sequence from first through last is listed.
func (r *Repeats) within(first, last uint64) bool {
	if len(r.Spans) == 0 {
		return false
	}
	rest := r.search(first)
	return len(rest) > 0 && rest[0].First <= last
}

// count returns how many sequences up to through are listed.
func (r *Repeats) count(through uint64) (n uint64) {
	for _, s := range r.Spans {
		if s.First <= through {
			n += min(s.Last, through) - s.First + 1
		}
	}
	return n
}

func (r *Repeats) add(seq uint64) {
	if n := len(r.Spans); n > 0 && r.Spans[n-1].Last+1 == seq {
		r.Spans[n-1].Last = seq
	} else {
		r.Spans = append(r.Spans, storage.Span{First: seq, Last: seq})
	}
}

func repeatsKey(uid exportdata.UID, to string) string { return "repeats/" + Key(uid, to) }

// LoadRepeats returns an export's stored list. It is empty if there is none.
func LoadRepeats(states StateStore, uid exportdata.UID, to string) (Repeats, error) {
	return loadList(states, repeatsKey(uid, to))
}

func loadList(states StateStore, key string) (r Repeats, _ error) {
	b, err := states.Get(key)
	if err != nil || b == nil {
		return r, err
	}
	if err := json.Unmarshal(b, &r); err != nil {
		return Repeats{}, storage.ErrCorrupt
	}
	return r, nil
}

// Save stores the list durably.
func (r *Repeats) Save(states StateStore, uid exportdata.UID, to string) error {
	b, _ := json.Marshal(r) // numbers always encode
	return states.Put(repeatsKey(uid, to), b)
}

// Overlap describes what the hub has from a restored stream beyond their common history.
type Overlap struct {
	Former []exportdata.UID // the streams whose history the restored one continues
	// Siblings are the other streams that this store has restored from a backup of the same history.
	Siblings []exportdata.UID
	Msgs     uint64 // at most so many messages
	// Resent is how many of them the backup itself has, and the export cannot skip by their sequences.
	// ResentThrough is the last of those sequences, or 0 if it is unknown.
	Resent, ResentThrough uint64
	// Alone is set if only the stream was restored. The edge's other streams have then kept their messages.
	Alone bool
}

// related reports whether a stream has had the same origins from the same start as the restored one.
func (o *Overlap) related(uid exportdata.UID) bool {
	return slices.Contains(o.Former, uid) || slices.Contains(o.Siblings, uid)
}

// Recopier is a restored stream with origins that have outlived its restore.
type Recopier struct {
	stream  *jetstream.Stream
	overlap Overlap
	next    uint64               // the first sequence that the export sends
	sources map[uint64]*recopied // by exportdata.SourceID
}

// recopied is one of these origins.
type recopied struct {
	id  uint64 // see exportdata.SourceID
	src *api.StreamSource
	via Refetcher // the local copies between the origin and the stream
	// stableAfter is the time since which the origin's sequences have kept their meaning. Before its own
	// restore, a local origin may have had messages that only look like its new ones.
	stableAfter int64
	imported    bool // the origin is an import
	tails       []*originTail
	proven      uint64 // the sequence up to which the hub has the origin's messages
	// The origin may go back, so the stream may have several runs of its sequences. proven holds for the run
	// that begins at the stream's sequence from. The next begins at until, or that is 0.
	from, until uint64
	previous    uint64 // the origin's sequence that was compared last
}

// originTail is what the hub has from an origin through one stream. The origin may have gone back between
// two streams, so each tail is compared on its own.
type originTail struct {
	exportdata.SourceTail
	last     uint64 // the last sequence of Latest
	proves   bool   // a matching message shows that the hub has all earlier ones
	forked   uint64 // the sequence from which the origin has other messages, or 0
	unlike   bool   // this run of an import does not match; a rebuilt one may have the same messages under another identity
	reached  bool   // see [Recopier.reached]
	searched uint64 // the last sequence of the stream that it has examined
}

// mayHave reports whether the hub may have got the origin's message seq through the tail's stream.
func (k *originTail) mayHave(seq uint64) bool {
	return seq <= k.last && (k.forked == 0 || seq < k.forked)
}

// compare checks one of the origin's messages against the tails. The stream has it under seq.
func (s *recopied) compare(seq uint64, m exportdata.Sourced) {
	switch back := m.Seq <= s.previous; {
	case s.until > 0:
		return
	case back && s.proven > 0:
		s.until = seq
		return
	case back: // the tails may belong to this run
		s.from = seq
		for _, k := range s.tails {
			k.forked, k.unlike = 0, false
		}
	}
	s.previous = m.Seq
	for _, k := range s.tails {
		switch i := slices.IndexFunc(k.Latest, func(had exportdata.Sourced) bool { return had.Seq == m.Seq }); {
		case !k.proves || k.unlike || k.forked > 0 || i < 0:
		case k.Latest[i] == m:
			s.proven = max(s.proven, m.Seq)
		case s.imported && s.proven == 0:
			k.unlike = true
		default:
			k.forked = m.Seq
		}
	}
}

// RecopierOf reports whether src may copy messages again that the hub has. The export continues at next.
func RecopierOf(sources Sources, account string, src Source, next uint64, o Overlap, hub *frame.Position) (*Recopier, bool) {
	st, ok := src.(*jetstream.Stream)
	if !ok || o.Msgs == 0 && !o.Alone {
		return nil, false
	}
	r := &Recopier{stream: st, overlap: o, next: next, sources: map[uint64]*recopied{}}
	cfg := st.SharedConfig()
	for _, origin := range cfg.Origins() {
		s, stable := &recopied{src: origin, stableAfter: math.MaxInt64}, false
		if ext := origin.External; ext != nil {
			stable = strings.HasPrefix(ext.APIPrefix, "$JS.") // otherwise it is in another account of this edge
		} else if local, ok := localOrigin(sources, account, origin.Name); ok {
			s.via, stable = RefetcherOf(sources, account, local)
			s.imported = IsImport(local)
			if from, ok := local.(*jetstream.Stream); ok && o.Alone {
				if at := from.RestoredAt(); !at.IsZero() {
					s.stableAfter = at.UnixNano()
				} else {
					stable = true
				}
			} else if !readsAbroad(sources, account, origin.Name, map[string]bool{}) {
				continue // it was restored too, and all its later messages are new
			}
		}
		if stable {
			s.stableAfter = math.MinInt64
		}
		name, filters, destinations := origin.Identity()
		s.id = exportdata.SourceID([]byte(name), []byte(filters), []byte(destinations))
		r.sources[s.id] = s
	}
	for _, k := range hub.Tails {
		s, last := r.sources[k.Source], k.Latest[len(k.Latest)-1].Seq
		if s == nil || cfg.Mirror != nil { // a mirror's messages have the tails of its origin's sources
			continue
		}
		proves := o.related(k.UID) && k.Time > s.stableAfter
		s.tails = append(s.tails, &originTail{SourceTail: k, last: last, proves: proves})
		if !slices.Contains(o.Former, k.UID) {
			r.overlap.Msgs += last
		}
	}
	return r, len(r.sources) > 0 && r.overlap.Msgs > 0
}

// readsAbroad reports whether messages of another server or account can reach the named stream.
// seen has the streams that were examined already.
func readsAbroad(sources Sources, account, name string, seen map[string]bool) bool {
	src, _ := localOrigin(sources, account, name)
	st, ok := src.(*jetstream.Stream)
	if !ok || seen[name] {
		return false
	}
	seen[name] = true
	return slices.ContainsFunc(st.SharedConfig().Origins(), func(o *api.StreamSource) bool {
		return o.External != nil || readsAbroad(sources, account, o.Name, seen)
	})
}

// lacks returns how many sequences up to a tail the stream has still to copy from s.
func (r *Recopier) lacks(s *recopied, k *originTail) uint64 {
	reached := r.reached(s, k) // first, because the position goes back before this becomes true
	through := r.stream.CopyPosition(s.src).Through
	if through >= k.last && !reached { // the position is the backup's, and the origin has gone back since
		through = 0
	}
	return k.last - min(k.last, through)
}

// reached reports whether the position of s is at least as recent as the tail: the history that edge and
// hub share lasts until then, or s has copied a message since. New messages of other inputs prove nothing.
func (r *Recopier) reached(s *recopied, k *originTail) bool {
	if k.reached {
		return true
	}
	have := r.stream.State()
	if have.LastTime < k.Time {
		return false
	}
	if have.Msgs == 0 || have.FirstTime >= k.Time { // limits may have removed the proof
		return true
	}
	_ = r.stream.View(func(store storage.Store, _ sync.Locker) error { // after an error, the export waits and counts possible duplicates
		return storage.RangeIntact(store, max(store.SeqAtTime(k.Time), k.searched+1), func(m storage.Message) bool {
			value, _ := wire.HeaderValue(m.Header, stream.HeaderStreamSource)
			id, _, ok := exportdata.ParseSourced(value, nil)
			k.reached, k.searched = m.Seq < r.next || ok && id == s.id, m.Seq
			return !k.reached
		})
	})
	return k.reached
}

// Lacks returns how many sequences the stream has to copy before the tails can be compared.
func (r *Recopier) Lacks() (n uint64) {
	for _, s := range r.sources {
		for _, k := range s.tails {
			if k.proves && !k.unlike {
				n += r.lacks(s, k)
			}
		}
	}
	return n
}

// Lags reports whether an origin is known to have messages that the stream still lacks.
func (r *Recopier) Lags() bool {
	lags := Lags(r.stream)
	for _, s := range r.sources {
		lags = lags || s.via.Lags()
	}
	return lags
}

// Find lists the repeats among the exported messages from the sequence next on. doubtful is how many
// others the hub may have too; these are sent, because a duplicate is better than a loss.
func (r *Recopier) Find(next uint64, only []string) (list Repeats, doubtful uint64, err error) {
	err = r.each(next, only, func(seq uint64, s *recopied, m exportdata.Sourced) { s.compare(seq, m) })
	if err != nil {
		return list, 0, err
	}
	hasTails := false
	for _, s := range r.sources {
		hasTails = hasTails || len(s.tails) > 0
	}
	for _, s := range r.sources {
		var coming uint64
		for _, k := range s.tails {
			if k.forked == 0 && k.last > s.proven {
				coming = max(coming, r.lacks(s, k))
			}
		}
		doubtful += min(coming, r.overlap.Msgs)
		if len(s.tails) == 0 && (!hasTails || r.stream.CopyPosition(s.src).Through > 0) { // the hub is older, or has lost the tail
			doubtful += r.overlap.Msgs
		}
	}
	err = r.each(next, only, func(seq uint64, s *recopied, m exportdata.Sourced) {
		mayHave := func(k *originTail) bool { return k.mayHave(m.Seq) || seq < s.from && m.Seq <= k.last }
		switch {
		case s.until > 0 && seq >= s.until: // the origin has gone back since the tails, so these are new
		case seq >= s.from && m.Seq <= s.proven:
			list.add(seq)
		case slices.ContainsFunc(s.tails, mayHave):
			doubtful++
		}
	})
	doubtful += r.overlap.Resent - min(r.overlap.Resent, list.count(r.overlap.ResentThrough))
	return list, min(doubtful, r.overlap.Msgs-min(r.overlap.Msgs, list.count(^uint64(0)))), err
}

// each calls fn for the durable, exported messages from next on that came from one of the origins.
func (r *Recopier) each(next uint64, only []string, fn func(seq uint64, s *recopied, m exportdata.Sourced)) error {
	filter, last := subjectFilter{only: only}, r.stream.DurableState().Last
	return storage.RangeIntact(r.stream, next, func(m storage.Message) bool {
		value, _ := wire.HeaderValue(m.Header, stream.HeaderStreamSource)
		id, sourced, ok := exportdata.ParseSourced(value, m.Data)
		if ok && m.Seq <= last && r.sources[id] != nil && filter.takes(m.Subject) {
			fn(m.Seq, r.sources[id], sourced)
		}
		return m.Seq < last
	})
}

// avoiding makes re give up on the batches that had repeats as gaps.
func (r *Repeats) avoiding(re Recompute) Recompute {
	return func(from exportdata.ChainPoint, through uint64, h exportdata.Hash) (exportdata.Chain, bool, error) {
		if r.within(from.Through+1, through) {
			return exportdata.Chain{}, false, nil
		}
		return re(from, through, h)
	}
}
