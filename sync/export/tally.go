package export

import (
	"slices"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
)

// Tallier is a Source that counts the messages of its exports.
type Tallier interface {
	Holder
	// Tally is [jetstream.Stream.Tally].
	Tally(to string, after uint64, skip bool) StreamTally
	// Pending counts the messages on the subjects that come after the given sequence, and returns
	// the first of them.
	Pending(subjects []string, after uint64) (n uint64, first storage.Message)
	Config() api.StreamConfig
}

// Auditor is implemented by Sources that report refused publishes, deletions, and which streams keep
// unsent messages for exports. The ledgers need these facts, and cannot get them from the exporters.
type Auditor interface {
	// Holds returns, for all streams, the holds by which they keep unsent messages for exports.
	Holds() []Held
	// TakeRefusals is [jetstream.Engine.TakeRefusals].
	TakeRefusals() map[jetstream.Refusal]uint64
	// AroundDelete is [jetstream.Engine.AroundDelete].
	AroundDelete(fn func(uid [16]byte) (done func())) (cancel func())
}

// Held is a hold (a rule to keep an export's unsent messages) with the name of its stream.
type Held struct {
	Account, Stream string // an empty account is the global account
	Hold
}

var (
	_ Auditor = engine{}
	_ Tallier = (*jetstream.Stream)(nil)
)

func (s engine) Holds() []Held { return HoldsIn(s.e) }

// HoldsIn returns the holds of all streams in an engine.
func HoldsIn(e *jetstream.Engine) (list []Held) {
	for _, st := range e.Streams() {
		for _, h := range st.Holds() {
			list = append(list, Held{accounts.Short(st.Account()), st.Name(), h})
		}
	}
	return list
}

func (s engine) TakeRefusals() map[jetstream.Refusal]uint64 { return s.e.TakeRefusals() }

func (s engine) AroundDelete(fn func(uid [16]byte) func()) func() { return s.e.AroundDelete(fn) }

// tally returns a stream's message counts for an export, like [Tallier.Tally]. If src lacks that
// method, tally assumes that no sequence between its first and last is missing.
func tally(src Source, to string, after uint64, skip bool) StreamTally {
	if t, ok := src.(Tallier); ok {
		return t.Tally(to, after, skip)
	}
	st := src.DurableState()
	passed := max(after, max(st.First, 1)-1)
	return StreamTally{Taken: st.Last, State: st, Pending: st.Last - min(st.Last, passed)}
}

// hintsOf returns possible causes of missing messages after a sequence. first says that this is the
// stream's first comparison in this process, so its tally may lack earlier removals by limits.
func hintsOf(src Source, after uint64, first bool) (h hints) {
	if l, ok := src.(LossReporter); ok {
		for _, span := range l.Lost(after + 1) {
			h.damaged += span.Last + 1 - max(span.First, after+1)
		}
	}
	t, ok := src.(Tallier)
	if !ok {
		return hints{damaged: h.damaged, limited: true}
	}
	cfg := t.Config()
	h.replaces, h.limited = t.Replaces(), first && (cfg.MaxMsgs > 0 || cfg.MaxBytes > 0 || cfg.MaxAge > 0)
	h.bucket = cfg.Bucket() != ""
	if h.replaces && !supersedes(&cfg) { // no tally counts what a limit for each subject removes
		h.replaces, h.limited = false, true
	}
	return h
}

// selection is a set of subjects. The zero value is empty.
type selection struct {
	all      bool
	subjects []string
}

// selecting returns the selection for a list of subjects. An empty list selects all subjects.
func selecting(subjects []string) selection { return selection{len(subjects) == 0, subjects} }

func (s selection) with(o selection) selection {
	return selection{s.all || o.all, slices.Concat(s.subjects, o.subjects)}
}

// count returns how many messages of the selection a stream has after a sequence.
func (s selection) count(src Tallier, after uint64) (n uint64) {
	if s.all {
		n, _ = src.Pending(nil, after)
	} else if len(s.subjects) > 0 {
		n, _ = src.Pending(s.subjects, after)
	}
	return n
}

// beyond returns how many messages after the given sequence match s but not o.
func (s selection) beyond(o selection, src Tallier, after uint64) uint64 {
	theirs := o.count(src, after) // count o's messages both before and after the union's, and use the larger number, so that a message for o that arrives meanwhile is not attributed to s alone
	both := s.with(o).count(src, after)
	if again := o.count(src, after); again > theirs {
		theirs = again
	}
	return both - min(both, theirs)
}
