package export

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/stream"
	"petiole/internal/protocol/wire"
	"petiole/storage"
	"petiole/sync/frame"
)

// A restored stream copies its sources' later messages again. With several inputs they return in
// another order, so no sequence divides what the hub has from what it lacks. The hub's marks show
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

func repeatsKey(uid frame.UID, to string) string { return "repeats/" + Key(uid, to) }

// LoadRepeats returns an export's stored list. It is empty if there is none.
func LoadRepeats(states StateStore, uid frame.UID, to string) (r Repeats, _ error) {
	b, err := states.Get(repeatsKey(uid, to))
	if err != nil || b == nil {
		return r, err
	}
	if err := json.Unmarshal(b, &r); err != nil {
		return Repeats{}, storage.ErrCorrupt
	}
	return r, nil
}

// Save stores the list durably.
func (r *Repeats) Save(states StateStore, uid frame.UID, to string) error {
	b, _ := json.Marshal(r) // numbers always encode
	return states.Put(repeatsKey(uid, to), b)
}

// Overlap describes what the hub has from a restored stream beyond their common history.
type Overlap struct {
	Former []frame.UID // the streams whose history the restored one continues
	Msgs   uint64      // at most so many messages
	// Resent is how many of them the backup itself has, and the export cannot skip by their sequences.
	Resent uint64
	// Alone is set if only the stream was restored. The edge's other streams have then kept their messages.
	Alone bool
}

// Recopier is a restored stream with origins that have outlived its restore.
type Recopier struct {
	stream  *jetstream.Stream
	overlap Overlap
	sources map[uint64]*recopied // by frame.SourceID
}

// recopied is one of these origins.
type recopied struct {
	src *api.StreamSource
	via Refetcher // the local copies between the origin and the stream
	// stable is set if the origin's sequences mean the same as before the restore.
	stable bool
	mark   []frame.Sourced // nil if the hub has none from a former stream
	last   uint64          // the highest sequence in any of the hub's marks
	// proven is the sequence up to which the hub has the origin's messages. From forked on they differ.
	proven, forked uint64
}

// RecopierOf reports whether src may copy messages again that the hub has.
func RecopierOf(sources Sources, account string, src Source, o Overlap, hub *frame.Position) (*Recopier, bool) {
	st, ok := src.(*jetstream.Stream)
	if !ok || o.Msgs == 0 && !o.Alone {
		return nil, false
	}
	r := &Recopier{stream: st, overlap: o, sources: map[uint64]*recopied{}}
	cfg := st.SharedConfig()
	for _, origin := range cfg.Origins() {
		s := &recopied{src: origin}
		if ext := origin.External; ext != nil {
			s.stable = strings.HasPrefix(ext.APIPrefix, "$JS.") // otherwise it is in another account of this edge
		} else if local, ok := sources.Stream(account, origin.Name); ok {
			s.via, s.stable = RefetcherOf(sources, account, local)
			if from, ok := local.(Descendant); ok && o.Alone {
				s.stable = s.stable || len(from.Lineage().Restores) == 0
			} else if !readsAbroad(sources, account, origin.Name, map[string]bool{}) {
				continue // it was restored too, and all its later messages are new
			}
		}
		name, filters, destinations := origin.Identity()
		r.sources[frame.SourceID([]byte(name), []byte(filters), []byte(destinations))] = s
	}
	for _, k := range hub.Marks {
		s, last := r.sources[k.Source], k.Latest[len(k.Latest)-1].Seq
		if s == nil || cfg.Mirror != nil { // a mirror's messages have the marks of its origin's sources
			continue
		}
		s.last = max(s.last, last)
		if !slices.Contains(o.Former, k.UID) { // it may be from an earlier restore of the same backup
			r.overlap.Msgs += last
		} else if s.stable && (s.mark == nil || last > s.mark[len(s.mark)-1].Seq) {
			s.mark = k.Latest
		}
	}
	return r, len(r.sources) > 0 && r.overlap.Msgs > 0
}

// readsAbroad reports whether messages of another server or account can reach the named stream.
// seen has the streams that were examined already.
func readsAbroad(sources Sources, account, name string, seen map[string]bool) bool {
	src, _ := sources.Stream(account, name)
	st, ok := src.(*jetstream.Stream)
	if !ok || seen[name] {
		return false
	}
	seen[name] = true
	return slices.ContainsFunc(st.SharedConfig().Origins(), func(o *api.StreamSource) bool {
		return o.External != nil || readsAbroad(sources, account, o.Name, seen)
	})
}

// lacks returns how many of the marked sequences the stream has still to copy from s.
func (r *Recopier) lacks(s *recopied) uint64 {
	return s.last - min(s.last, r.stream.CopyPosition(s.src).Through)
}

// Lacks returns how many sequences the stream has to copy before the marks can be compared.
func (r *Recopier) Lacks() (n uint64) {
	for _, s := range r.sources {
		if s.mark != nil {
			n += r.lacks(s)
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
	err = r.each(next, only, func(_ uint64, s *recopied, m frame.Sourced) {
		if s.mark == nil || s.forked > 0 || m.Seq < s.mark[0].Seq || m.Seq > s.mark[len(s.mark)-1].Seq {
			return
		}
		if slices.Contains(s.mark, m) {
			s.proven = m.Seq
		} else if slices.ContainsFunc(s.mark, func(k frame.Sourced) bool { return k.Seq == m.Seq }) {
			s.forked = m.Seq
		}
	})
	if err != nil {
		return list, 0, err
	}
	marked := false
	doubtful = r.overlap.Resent
	for _, s := range r.sources {
		marked = marked || s.last > 0
	}
	for _, s := range r.sources {
		if s.forked == 0 { // these may still come
			doubtful += min(r.lacks(s), r.overlap.Msgs)
		}
		if s.last == 0 && (!marked || r.stream.CopyPosition(s.src).Through > 0) { // the hub is older, or has lost the mark
			doubtful += r.overlap.Msgs
		}
	}
	reached := map[*recopied]uint64{}
	err = r.each(next, only, func(seq uint64, s *recopied, m frame.Sourced) {
		if m.Seq <= reached[s] { // the origin has gone back since the restore, so all that follows is new
			s.proven, s.last = 0, 0
		}
		reached[s] = m.Seq
		if m.Seq <= s.proven {
			list.add(seq)
		} else if m.Seq <= s.last && (s.forked == 0 || m.Seq < s.forked) {
			doubtful++
		}
	})
	return list, min(doubtful, r.overlap.Msgs-min(r.overlap.Msgs, list.count(^uint64(0)))), err
}

// each calls fn for the durable, exported messages from next on that came from one of the origins.
func (r *Recopier) each(next uint64, only []string, fn func(seq uint64, s *recopied, m frame.Sourced)) error {
	filter, last := subjectFilter{only: only}, r.stream.DurableState().Last
	return storage.RangeIntact(r.stream, next, func(m storage.Message) bool {
		value, _ := wire.HeaderValue(m.Header, stream.HeaderStreamSource)
		if id, sourced, ok := frame.ParseSourced(value, m.Data); ok && m.Seq <= last && r.sources[id] != nil && filter.takes(m.Subject) {
			fn(m.Seq, r.sources[id], sourced)
		}
		return m.Seq < last
	})
}

// avoiding makes re give up on the batches that had repeats as gaps.
func (r *Repeats) avoiding(re Recompute) Recompute {
	return func(from frame.ChainPoint, through uint64) (frame.Chain, bool, error) {
		if r.within(from.Through+1, through) {
			return frame.Chain{}, false, nil
		}
		return re(from, through)
	}
}
