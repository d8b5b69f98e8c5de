package export

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/rule"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/service"
	"petiole/storage"
	"petiole/sync/reduce"
)

// The keys of a reducer's state in its derived stream.
const (
	keyProgress = "progress" // a progress, in JSON
	keyHead     = "head"     // reduce.Batch.Head
	prefixState = "k"        // followed by reduce.Change.Key
	prefixExtra = "x"        // likewise, for reduce.Batch.Extras
)

const (
	// largeRecord is the size in bytes at which a record is full, and smallRecord that while the edge
	// has no room.
	largeRecord = 1 << 20
	smallRecord = 64 << 10
	// fullResults is the number of results at which a record is full.
	fullResults = 4096
)

const _ = uint(command.MaxReducedMsgs - fullResults - reduce.MaxResults) // the results of one more message or death fit

// Reduction applies a rule to readings, and stores the results and its state in a derived stream.
// After an error other than [ErrNoRoom] it must be opened again. It is not safe for concurrent use.
type Reduction struct {
	progress
	derived *jetstream.Stream
	core    *reduce.Reducer // nil if the stream has no usable state
	wanted  *rule.Rule      // replaces the core's rule once its windows are closed; nil if it has
	edited  int64           // see [Rule.Edited]
	stored  reduce.Counts   // the counts in the stream when it was loaded
	ledger  *Ledger
	reader

	small   bool             // the records are small, because the edge has no room
	reset   bool             // the next record replaces the stream's whole state
	changed bool             // the progress must be stored, even if the core has not changed
	refused *command.Reduced // the record that waits for room

	opened   time.Time
	answered bool      // a hub has agreed with the results since then
	audience string    // as configured
	forgotAt uint64    // the derived stream's last sequence when forgetLost last acted
	retried  time.Time // when forgetLost last acted on rejected results
}

// progress is the stored state of a Reduction, except for that of its core.
type progress struct {
	Step      uint64     `json:"-"`                   // of the latest record
	Ledger    string     `json:"ledger"`              // the key of the ledger that counts the readings
	Positions []position `json:"positions,omitempty"` // the stream that was read last comes first
	// Damaged counts the readings of open windows that were lost with an earlier state.
	Damaged fleet.Count `json:"damaged,omitzero"`
	Restore uint32      `json:"restore,omitempty"` // the ID of the store's latest restore
	// BackupEnds has the streams' last sequences in the backup, by UID. It is nil once the windows
	// that were open at the backup have closed.
	BackupEnds map[string]uint64 `json:"backup_ends,omitzero"`
	Ended      bool              `json:"ended,omitempty"` // the rule was removed, and all windows are closed
	Sent       uint64            `json:"sent,omitempty"`  // how far the hub had the results at the last edit since then
	// Repeated is the last result that comes from a backup or an image, so that the hub may have it already.
	Repeated uint64 `json:"repeated,omitempty"`
	// Doubts and Audience are those of the time when the rule last had no values.
	Doubts   doubts `json:"doubts,omitzero"`
	Audience string `json:"audience,omitempty"`
	// Starts has the streams' last sequences at the first start since a hub's answer, by UID.
	Starts map[string]uint64 `json:"starts,omitempty"`
	// Unfinished counts the readings that had no result at a start, until a hub answers. If the store has gone
	// back, the hub may have results of them.
	Unfinished uint64 `json:"unfinished,omitempty"`
	// Unchecked says that readings have met the state of an earlier run, and no hub has answered
	// since. Mixed is when such a store last proved to be an old copy, in Unix seconds.
	Unchecked bool  `json:"unchecked,omitempty"`
	Mixed     int64 `json:"mixed,omitempty"`
	// Regrouped lists the rules that change subjects, and whose results the derived stream may have.
	Regrouped []regrouped `json:"regrouped,omitempty"`
	// Doubtful counts the summaries with a doubtful increase.
	Doubtful reduce.Doubts `json:"doubtful,omitzero"`
	// Swap is what a hub has last said. Only a rule with read=sparkplug records it.
	Swap reduce.Swap `json:"swap,omitempty"`
}

// position says how far one stream's readings are reduced.
type position struct {
	UID     string `json:"uid"`
	Through uint64 `json:"through"`
	Msgs    uint64 `json:"msgs"` // the number of reduced readings
	// Only lists the subjects of the readings, if the stream may have others.
	Only []string `json:"only,omitempty"`
	// Done lists the readings after Through that former exports have dealt with. The rule skips them.
	Done []span `json:"done,omitempty"`
}

// span selects a stream's messages on some subjects, up to a sequence.
type span struct {
	Only    []string `json:"only,omitempty"` // nil: all subjects
	Through uint64   `json:"through"`
	Except  []string `json:"except,omitempty"` // subjects that it leaves out
}

func (s span) has(m *storage.Message) bool {
	if m.Seq > s.Through {
		return false
	}
	selected := s.Only == nil || subject.Within(m.Subject, s.Only)
	return selected && !subject.Within(m.Subject, s.Except)
}

func (s span) equal(o span) bool {
	return s.Through == o.Through && slices.Equal(s.Only, o.Only) && slices.Equal(s.Except, o.Except)
}

func (p *progress) position(uid string) (position, bool) {
	if i := slices.IndexFunc(p.Positions, func(p position) bool { return p.UID == uid }); i >= 0 {
		return p.Positions[i], true
	}
	return position{}, false
}

// loadReduction reads what is intact of a derived stream's state.
func loadReduction(derived *jetstream.Stream) (*Reduction, error) {
	state := derived.ReducerState()
	if err := derived.Sync(); err != nil {
		return nil, err
	}
	r := &Reduction{derived: derived}
	intact := json.Unmarshal(state.Values[keyProgress], &r.progress) == nil && !state.Incomplete && state.Step > 0
	r.Step = state.Step
	if _, counts, err := reduce.ReadHead(state.Values[keyHead]); err == nil {
		r.stored = counts
	}
	if !intact || r.Ended {
		return r, nil
	}
	core, err := reduce.Load(state.Values[keyHead], withPrefix(state.Values, prefixState))
	if errors.Is(err, rule.ErrTooNew) {
		return nil, fmt.Errorf("stream %s has the open windows of a newer version's rule: %w; upgrade the edge", derived.Name(), err)
	}
	if err == nil {
		core.LoadExtras(withPrefix(state.Values, prefixExtra), func(key string) []byte { return state.Values[prefixState+key] })
		core.SetSwap(r.Swap)
		r.core = core
	}
	return r, nil
}

// withPrefix yields the values whose keys have a prefix, and those keys without it.
func withPrefix(values map[string][]byte, prefix string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for key, value := range values {
			if key, ok := strings.CutPrefix(key, prefix); ok && !yield(key, value) {
				return
			}
		}
	}
}

// OpenReduction continues from the state in a derived stream. Without a usable one it continues from
// the ledger of the readings. small must be set after [ErrRecordTooLarge].
func OpenReduction(derived *jetstream.Stream, conf *Rule, ledger *Ledger, small bool) (*Reduction, error) {
	wanted, err := rule.Parse(conf.Text)
	if err != nil {
		return nil, err
	}
	r, err := loadReduction(derived)
	if err != nil {
		return nil, err
	}
	r.ledger, r.small, r.audience, r.opened = ledger, small, conf.Audience, time.Now()
	r.noteRegrouping(conf, wanted.Tokens != nil || wanted.Read == rule.Sparkplug)
	known, restore := ledger.reduction(wanted.Every == 0)
	wentBack := known.Step > r.Step && r.BackupEnds == nil // a backup may have a later ledger
	if r.core != nil && !wentBack {
		if r.core.Rule().String() != wanted.String() {
			r.wanted, r.edited = wanted, conf.Edited
		}
		ledger.noteReduction(r.totals())
		ledger.settleEnded(r.Positions)
		return r, nil
	}
	damaged := wentBack || !r.Ended && (r.Step > 0 || r.Ledger != "")
	if wentBack || r.Ended || r.Ledger != conf.key() || r.stored == (reduce.Counts{}) {
		r.progress = progress{Step: max(r.Step, known.Step), Damaged: known.Damaged, Doubtful: known.doubtful(), Regrouped: r.Regrouped}
		r.stored = known.counts()
	}
	if damaged {
		r.loseWindows()
		ledger.all.log.Error("the state of an export's rule is damaged; the readings of its open windows are in no summary; check the disk",
			"stream", label(derived), "readings", r.stored.Open)
	}
	r.Ledger, r.Restore, r.Audience = conf.key(), restore, conf.Audience
	r.Doubts, _, _ = ledger.results()
	r.core, r.reset, r.changed = reduce.Resume(wanted, r.stored), true, true
	r.core.SetSwap(r.Swap)
	return r, nil
}

// loseWindows counts the readings of the open windows in a damaged state.
func (r *Reduction) loseWindows() {
	r.Damaged = fleet.Count{Msgs: r.Damaged.Msgs + r.stored.Open, Last: fleet.Second(time.Now()), Unknown: true}
}

// Uses reports whether st is still the derived stream, which a repair replaces.
func (r *Reduction) Uses(st *jetstream.Stream) bool { return r.derived == st }

// Full reports whether [Reduction.Commit] must be called before anything else.
func (r *Reduction) Full() bool {
	limit := largeRecord
	if r.small {
		limit = smallRecord
	}
	return r.reset || r.refused != nil || r.core.Size() >= limit || r.core.Results() >= fullResults || r.bytes >= maxUncommitted
}

// Dirty reports whether there is something to commit.
func (r *Reduction) Dirty() bool { return r.changed || r.core.Dirty() || r.passed >= maxPassed }

// Releases reports whether a commit would release many readings, and more bytes than it writes. Until
// then a full edge cannot evict them.
func (r *Reduction) Releases() bool { return r.bytes >= uint64(max(worthReleasing, r.core.Size())) }

// HasResults reports whether results wait for a commit.
func (r *Reduction) HasResults() bool { return r.core.Results() > 0 }

// Urgent reports whether a commit should come soon: results wait for it, or the stream of the
// readings is too small to keep them for long.
func (r *Reduction) Urgent() bool {
	return r.changed || r.HasResults() || r.src != nil && r.src.DurableState().First > r.committed+1
}

var (
	// ErrNoRoom says that the edge has no room for the results. Commit may be called again.
	ErrNoRoom = errors.New("the readings wait, because the edge has no room for more results until the hub has the earlier ones: restore the link, free some space or raise the limit")
	// ErrRecordTooLarge says that the Reduction must be opened again, with small records.
	ErrRecordTooLarge = errors.New("the edge has no room for a large record of results")
)

// Commit stores the results, the state and the position in one durable record.
func (r *Reduction) Commit(ctx context.Context) error {
	small := r.small || r.core.Size() <= smallRecord
	if r.refused == nil {
		r.refused = r.take()
	}
	err := r.write(ctx, r.refused, service.NoOverdraft)
	r.small = noRoom(err)
	if r.small && !small {
		return ErrRecordTooLarge
	}
	if r.small && !r.resultsWait() { // nothing else would make room, and the record frees readings
		err = r.write(ctx, r.refused, service.IntoReserve)
	}
	if noRoom(err) {
		return ErrNoRoom
	}
	if err != nil {
		return fmt.Errorf("store results in stream %s: %w", r.derived.Name(), err)
	}
	stored := r.derived.ReducerState().Values
	r.core.Share(func(key string) []byte { return stored[prefixState+key] })
	r.refused, r.msgs, r.bytes, r.passed = nil, 0, 0, 0
	if r.src == nil {
		r.ledger.noteReduction(r.totals())
		return nil
	}
	r.committed = r.Positions[0].Through
	r.ledger.reduced(r.Positions[0], r.totals())
	return nil
}

func noRoom(err error) bool {
	return errors.Is(err, api.ErrInsufficientResources) || errors.Is(err, api.ErrAccountResourcesExceeded)
}

// resultsWait reports whether the derived stream has results that the hub lacks.
func (r *Reduction) resultsWait() bool {
	h, _ := holdFor(r.derived, targetOf(r.derived))
	st := r.derived.State()
	return st.Msgs > 0 && h.Through < st.Last
}

// take returns the next record.
func (r *Reduction) take() *command.Reduced {
	var b reduce.Batch
	if r.core != nil {
		b = r.core.Take()
	}
	r.Doubtful.Add(b.Doubts)
	encoded, _ := json.Marshal(&r.progress) // strings and numbers always encode
	c := &command.Reduced{Step: r.Step + 1, Reset: r.reset, State: []storage.KV{{Key: keyProgress, Value: encoded}}}
	r.reset, r.changed = false, false
	if r.core == nil {
		return c
	}
	room := 1 + len(b.Changes) + len(b.Extras)
	c.State = append(slices.Grow(c.State, room), storage.KV{Key: keyHead, Value: b.Head})
	for _, change := range b.Changes {
		c.State = append(c.State, storage.KV{Key: prefixState + change.Key, Value: change.Value})
	}
	for _, change := range b.Extras {
		c.State = append(c.State, storage.KV{Key: prefixExtra + change.Key, Value: change.Value})
	}
	for _, m := range b.Results {
		c.Msgs = append(c.Msgs, storage.Message{Time: m.Time, Subject: m.Subject, Header: m.Header, Data: m.Data})
	}
	return c
}

func (r *Reduction) write(ctx context.Context, c *command.Reduced, may service.Overdraft) error {
	if err := r.derived.StoreReduced(ctx, c, may); err != nil {
		return err
	}
	r.Step = c.Step
	return nil
}

// end closes all windows, because the rule was removed. Their summaries may exceed the limits, since
// no reducer remains that could wait for room.
func (r *Reduction) end() error {
	if r.core == nil {
		r.loseWindows()
		r.stored.Open = 0
	}
	for r.core != nil && !r.closeEarly() {
		if err := r.write(context.Background(), r.take(), service.OverLimits); err != nil {
			return err
		}
	}
	if r.core != nil && r.BackupEnds != nil {
		r.noteRepeated()
	}
	r.Ended, r.reset = true, true
	return r.writeNow()
}

// writeNow stores a record that cannot wait for room.
func (r *Reduction) writeNow() error {
	may := service.IntoReserve
	if r.core != nil && r.core.Size() > smallRecord {
		may = service.OverLimits
	}
	return r.write(context.Background(), r.take(), may)
}
