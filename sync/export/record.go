package export

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/frame"
)

// record is the ledger of one export as it is stored, in JSON. It outlives the export's streams, and a removed export
// keeps it until its losses are reported. Several exporters share one record if the export reads several streams.
//
// Invariants:
//   - The export's counts are Rest plus those of Streams.
//   - Losses and refusals are soon written with a sync. Other changes may be lost, and the next comparison finds them again.
//
// Only [Ledgers] changes a record, under its lock. An exporter reaches it through a [Ledger].
type record struct {
	Spec
	Epoch   uint32          `json:"epoch"`         // see [fleet.Export]
	Rest    fleet.Ledger    `json:"rest,omitzero"` // refused publishes, and the summed counts of old streams that were dropped from Streams
	Streams []*streamLedger `json:"lives"`         // the counts for each stream that the export has used, oldest first
	Latest  latest          `json:"latest,omitzero"`
	Restore fleet.Restore   `json:"restore,omitzero"`
	Reducer reducerTotals   `json:"reducer,omitzero"` // only for the readings of a rule
	// Repeated is when the export took over results that a former target may have too, in Unix seconds.
	Repeated int64 `json:"repeated,omitempty"`
	// Uncounted is when a crash last hid how many messages were lost, in Unix seconds.
	Uncounted int64 `json:"uncounted,omitempty"`
	// HubDamage counts the stored messages that the hub has since lost to damage, as it last said.
	// The other counts include them as stored, like the hub's positions.
	HubDamage fleet.Count `json:"hub_damage,omitzero"`
	// HubReset is [frame.Position.Damaged] in the hub's last response.
	HubReset uint64 `json:"hub_reset,omitempty"`
	// HubAccount is the hub's account that gave that response. It is empty in older records.
	HubAccount string `json:"hub_account,omitempty"`
	// Closed says that the edge wrote the record during a clean shutdown.
	Closed bool `json:"closed,omitempty"`
	// Unreported has a bit for each [fleet.Cause] by which the export has lost messages since the edge
	// last reported to a hub.
	Unreported uint32 `json:"unreported,omitempty"`
	// Puts counts the synced writes of the record, so that no two of them have the same bytes. An
	// unsynced write is valid only while the database still has the synced value that preceded it,
	// so a later value must never look the same.
	Puts uint64 `json:"puts"`

	retired bool         // the export is not configured
	crashed bool         // the stored record lacked Closed, so the edge did not stop cleanly
	urgent  bool         // the next write must be synced
	logged  fleet.Ledger // the losses and the count of possible duplicates already logged
	// unmeasured is true from a restore until [record.measureRestore] has seen a stream.
	unmeasured bool

	// Guarded by the store's lock.
	saved    *record      // a copy of the latest write
	durable  fleet.Ledger // losses and refusals in the latest durable write
	putEpoch uint32       // epoch in the latest durable write
	put      time.Time    // when the latest durable write was attempted
}

// maxStreams bounds the number of an export's former streams that have their own counts in a
// record. The record must fit into one page of the file [LazyFileName].
const maxStreams = 8

func newEpoch() uint32 { return rand.Uint32N(1<<20) + 1 }

func uidOf(src Source) string { return exportdata.UID(src.UID()).String() }

// parseUID reverses uidOf. A malformed UID matches no stream.
func parseUID(s string) (uid exportdata.UID) {
	decoded, _ := hex.DecodeString(s)
	copy(uid[:], decoded)
	return uid
}

// find returns the ledger of a stream, or nil.
func (r *record) find(src Source) *streamLedger {
	uid := uidOf(src)
	if i := slices.IndexFunc(r.Streams, func(l *streamLedger) bool { return l.UID == uid }); i >= 0 {
		return r.Streams[i]
	}
	return nil
}

// add starts separate counts for a stream. If the record then lists too many streams, the counts of
// the oldest finished one are merged into r.Rest.
func (r *record) add(src Source, stream string) *streamLedger {
	if i := slices.IndexFunc(r.Streams, func(l *streamLedger) bool { return l.Ended }); i >= 0 && len(r.Streams) >= maxStreams {
		r.Rest.Add(&r.Streams[i].Counts)
		r.Streams = slices.Delete(r.Streams, i, i+1)
	}
	l := &streamLedger{UID: uidOf(src), Stream: stream}
	r.Streams = append(r.Streams, l)
	return l
}

// clone returns a copy of the stored fields.
func (r *record) clone() *record {
	c := &record{
		Spec: r.Spec, Epoch: r.Epoch, Rest: r.Rest, Restore: r.Restore, Reducer: r.Reducer,
		Repeated: r.Repeated, Uncounted: r.Uncounted, Latest: r.Latest,
		HubDamage: r.HubDamage, HubReset: r.HubReset, HubAccount: r.HubAccount,
		Closed: r.Closed, Unreported: r.Unreported, Puts: r.Puts,
	}
	for _, l := range r.Streams {
		c.Streams = append(c.Streams, &streamLedger{UID: l.UID, Stream: l.Stream, Only: l.Only, balance: l.balance})
	}
	return c
}

// equal reports whether r and o have the same stored fields.
func (r *record) equal(o *record) bool {
	if o == nil {
		return false
	}
	sameRun := r.Epoch == o.Epoch && r.Restore == o.Restore && r.Closed == o.Closed
	sameCounts := r.Rest == o.Rest && r.Reducer == o.Reducer && r.Latest == o.Latest
	sameEvents := r.Repeated == o.Repeated && r.Uncounted == o.Uncounted && r.Unreported == o.Unreported
	sameHub := r.HubDamage == o.HubDamage && r.HubReset == o.HubReset && r.HubAccount == o.HubAccount
	sameStream := func(a, b *streamLedger) bool {
		return a.UID == b.UID && a.balance == b.balance && slices.Equal(a.Only, b.Only)
	}
	return sameRun && sameCounts && sameEvents && sameHub &&
		slices.Equal(r.Subjects, o.Subjects) && slices.EqualFunc(r.Streams, o.Streams, sameStream)
}

// sum returns the export's lost and refused messages, added up over all its streams.
func (r *record) sum() fleet.Ledger {
	sum := r.Rest
	for _, l := range r.Streams {
		sum.Add(&l.Counts)
	}
	r.Reducer.addTo(&sum)
	return fleet.Ledger{Lost: sum.Lost, Refused: sum.Refused, Reused: sum.Reused, Renumbered: sum.Renumbered, PossibleDuplicates: sum.PossibleDuplicates, Stale: sum.Stale}
}

// measureRestore records how many messages the export had at the backup. The hub counts the
// backlog that it knew beyond those as lost.
func (r *record) measureRestore() {
	if !r.unmeasured || len(r.Streams) == 0 {
		return
	}
	sum := r.Rest
	for _, l := range r.Streams {
		sum.Add(new(l.ledger()))
		if t, ok := l.src.(Tallier); ok && len(new(t.Config()).Origins()) > 0 {
			r.Restore.Copies = true
		}
	}
	r.Restore.Taken, r.unmeasured = sum.Taken(), false
}

// enter records which of the hub's accounts has answered an offer. empty says that its stream has nothing
// from this edge. In another account that is no loss, because the messages are in the former account's
// stream. The count of stored messages then begins again, as it does with another target.
func (r *record) enter(account string, empty bool) {
	moved := empty && r.HubAccount != "" && r.HubAccount != account
	r.HubAccount = account
	if !moved {
		return
	}
	r.Rest.Stored, r.Rest.PossibleDuplicates, r.HubDamage = 0, fleet.Count{}, fleet.Count{}
	for _, l := range r.Streams {
		l.Acked -= min(l.Acked, l.dropDuplicates(l.Counts.Stored))
		l.Counts.Stored, l.Synced = 0, false
	}
}

// causeAtHub returns why the hub has lost messages, if its response shows that it has.
func (r *record) causeAtHub(hub *frame.Position, known bool) fleet.Cause {
	had := r.HubReset
	r.HubReset = hub.Damaged
	switch {
	case hub.Damaged > had:
		return fleet.HubDamaged
	case !known:
		return fleet.HubDeleted
	}
	return fleet.HubRestored
}

// doubt counts n messages that the hub may store twice after its incarnation. Until the export has
// sent a batch, each offer finds that number again.
func (r *record) doubt(l *streamLedger, after, n uint64, now time.Time) {
	if l.DoubledAfter != after {
		l.Doubled = 0
	}
	r.Rest.PossibleDuplicates.Add(n-min(n, l.Doubled), now)
	if n > l.Doubled {
		l.Doubled, l.DoubledAfter = n, after
	}
}

// doubtUnknown counts what the hub has from streams that replaced a copy after the store's backup.
// The restored copy fetches the same messages, and knows nothing of those streams.
func (r *record) doubtUnknown(others []frame.OtherStream, now time.Time) {
	r.storedBefore(unknownMsgs(others, r), now)
}

// reconcile checks the ledgers of streams that are not being sent against the hub's counts for
// them.
func (r *record) reconcile(current *streamLedger, hub *frame.Position, known, damaged, restored bool, now time.Time) {
	others := hub.Others
	cause, emptied := fleet.HubRestored, !known && len(others) == 0
	if damaged {
		cause = fleet.HubDamaged
	} else if emptied {
		cause = fleet.HubDeleted
	}
	if emptied {
		r.Rest.Lost[cause].Add(r.Rest.Stored-min(r.Rest.Stored, r.Rest.PossibleDuplicates.Msgs), now)
		kept := min(r.Rest.PossibleDuplicates.Msgs, hub.Unclaimed) // a copy of the former target has its duplicates too
		r.Rest.Stored, r.Rest.PossibleDuplicates.Msgs = kept, kept
		if kept == 0 {
			r.Rest.PossibleDuplicates = fleet.Count{}
		}
	}
	for _, l := range r.Streams {
		if l == current || l.sending || !l.Synced {
			continue
		}
		if i := slices.IndexFunc(others, func(o frame.OtherStream) bool { return o.UID.String() == l.UID }); i >= 0 {
			l.reconcile(others[i].Msgs, cause, restored, now)
		} else if len(others) < frame.MaxOthers { // the hub's list is complete, so it has nothing from this stream; a full list might merely have dropped the entry
			l.reconcile(0, cause, restored, now)
		}
	}
}

// precedes reports whether the configured export next fills r's stream at the hub, since a rule has
// begun or ended. r makes no offers any more, so only the responses to next can show that the hub has
// lost r's messages.
func (r *record) precedes(next *record) bool {
	results := func(r *record) bool { return strings.HasPrefix(r.Stream, plan.ReducedPrefix) }
	sameTarget := r.To == next.To && r.Account == next.Account
	ruleChanged := results(r) || results(next)
	return r.retired && !next.retired && sameTarget && ruleChanged
}

// lateReport is how old a loss must be at its first report for its day of attention to begin again.
const lateReport = time.Hour

// reported is called while a hub gets the edge's reports. A late report makes a loss recent again,
// so that a removed export is listed for the hub.
func (r *record) reported(now time.Time) {
	if r.Unreported == 0 {
		return
	}
	for c, sum := range r.sum().Lost {
		if r.Unreported&(1<<c) == 0 || now.Sub(sum.Last) < lateReport {
			continue
		}
		for _, l := range r.counts() {
			if l.Lost[c].Msgs > 0 {
				l.Lost[c].Heard = fleet.Second(now)
			}
		}
	}
	r.Unreported = 0
}

// counts returns the ledgers that make up the record.
func (r *record) counts() []*fleet.Ledger {
	list := []*fleet.Ledger{&r.Rest}
	for _, l := range r.Streams {
		list = append(list, &l.Counts)
	}
	return list
}

// report logs the losses since its last call.
func (r *record) report(log *slog.Logger) {
	sum := r.sum()
	if n := sum.PossibleDuplicates.Msgs; n > r.logged.PossibleDuplicates.Msgs {
		log.Error("the hub has stored more messages than this edge has accepted; look for duplicates there", "to", r.To, "messages", n-r.logged.PossibleDuplicates.Msgs)
	}
	if n := sum.Stale.Msgs; n > r.logged.Stale.Msgs && !r.logged.Stale.Recent(sum.Stale.Last) { // keys may expire every second
		log.Warn("keys were removed without a delete marker, so the hub keeps them; purge them there", "to", r.To, "keys", n-r.logged.Stale.Msgs)
	}
	for c, n := range sum.Lost {
		if n.Msgs <= r.logged.Lost[c].Msgs {
			continue
		}
		r.Unreported |= 1 << c
		text := "acknowledged messages are lost to the hub: " + fleet.Cause(c).Text()
		if fleet.Cause(c) == fleet.Dropped {
			text = "messages were removed before the hub had them, by a limit; with on_full: reject the edge refuses new ones instead"
		}
		stream := r.Stream
		if k := len(r.Streams); k > 0 {
			stream = r.Streams[k-1].Stream
		}
		log.Warn(text, "stream", accounts.Label(r.Account, stream), "to", r.To,
			"messages", n.Msgs-r.logged.Lost[c].Msgs, "cause", fleet.Cause(c).String())
	}
	r.logged = sum
}

// Keys under which the ledgers are saved in the StateStore. Versions without ledgers ignore them.
const (
	indexKey     = "ledgers"          // the Spec of each record
	recordPrefix = "ledger/"          // followed by the export's key
	restoreKey   = "ledgers restored" // the ID of the last [fleet.Restore]
)

const (
	// maxRetired bounds the records of former exports that are remembered.
	maxRetired = 64
	// putEvery is the minimum interval between synced writes of new losses or refusals. In between
	// they are written without a sync.
	putEvery = time.Minute
)

// ledgerStore keeps records in a StateStore.
type ledgerStore struct {
	states StateStore
	log    *slog.Logger

	mu      lifecycle.Lock // orders the writes
	closed  bool           // the records may belong to the next link's ledgers now
	indexed []Spec         // the index as it is stored
}

// get decodes the value of a key into v. It returns the raw value, or nil if it is missing or
// damaged.
func (s *ledgerStore) get(key string, v any) (b []byte, err error) {
	if b, err = s.states.Get(key); err == nil && b != nil {
		err = json.Unmarshal(b, v)
	}
	if err != nil {
		s.log.Error("cannot read an export's ledger; its counts restart from zero", "key", key, "err", err)
		return nil, err
	}
	return b, nil
}

// index returns the exports that have records.
func (s *ledgerStore) index() []Spec {
	if _, err := s.get(indexKey, &s.indexed); err != nil {
		s.indexed = nil
	}
	return s.indexed
}

// read returns an export's record, or a new one.
func (s *ledgerStore) read(spec *Spec) *record {
	r := &record{}
	b, err := s.get(recordPrefix+spec.key(), r)
	if b == nil {
		r = &record{Spec: *spec, Epoch: newEpoch()}
		r.Rest.Lost[fleet.Other].Unknown = err != nil
	} else {
		r.saved, r.durable, r.putEpoch, r.crashed = r.clone(), r.sum(), r.Epoch, !r.Closed
	}
	r.retired, r.logged = true, r.durable
	var restore uint32
	if _, err := s.get(restoreKey, &restore); err == nil && restore != r.Restore.ID {
		r.Restore, r.Epoch, r.unmeasured = fleet.Restore{ID: restore}, newEpoch(), true
	}
	return r
}

// put stores a record durably, while the ledgers are not open.
func (s *ledgerStore) put(r *record) error {
	r.Puts++
	b, _ := json.Marshal(r) // strings and numbers always encode
	return s.states.Put(recordPrefix+r.key(), b)
}

// save writes the records that have changed, and the index. A change that is only progress is
// written without a sync, because it can be recomputed from the stream after a power cut. If
// closing is set, all writes are synced.
func (ls *Ledgers) save(now time.Time, closing bool) error {
	s := &ls.store
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed && !closing {
		return nil
	}
	s.closed = closing
	ls.mu.Lock()
	records := slices.Clone(ls.records[:min(len(ls.records), len(ls.specs)+maxRetired)])
	ls.mu.Unlock()
	var errs []error
	specs := make([]Spec, len(records))
	for i, r := range records {
		specs[i] = Spec{Account: r.Account, Stream: r.Stream, To: r.To}
		errs = append(errs, ls.saveRecord(r, now, closing))
	}
	err := errors.Join(errs...)
	if err == nil && !slices.EqualFunc(specs, s.indexed, func(a, b Spec) bool { return a.same(&b) }) {
		b, _ := json.Marshal(specs)
		if err = s.states.Put(indexKey, b); err == nil {
			s.indexed = specs
		}
	}
	if err != nil {
		return fmt.Errorf("store the ledgers of exports: %w", err)
	}
	return nil
}

func (ls *Ledgers) saveRecord(r *record, now time.Time, closing bool) error {
	ls.mu.Lock()
	r.Closed = closing || r.retired && !slices.ContainsFunc(r.Streams, func(l *streamLedger) bool { return !l.Ended })
	sum, epoch := r.sum(), r.Epoch
	changed, important := !r.equal(r.saved), sum != r.durable || epoch != r.putEpoch
	noter, notes := ls.store.states.(LazyStore)
	atOnce := closing || ls.replicated() // a node's lazy writes die with it
	lossDue := important && (atOnce || now.Sub(r.put) >= putEvery)
	progressDue := changed && (closing || !notes)
	put := r.urgent || lossDue || progressDue
	if !put && !changed {
		ls.mu.Unlock()
		return nil
	}
	if put {
		r.Puts++
		r.urgent = false
	}
	next := r.clone()
	ls.mu.Unlock()

	b, _ := json.Marshal(next) // strings and numbers always encode
	key := recordPrefix + r.key()
	var err error
	if put {
		r.put = now
		if err = ls.store.states.Put(key, b); err == nil {
			r.durable, r.putEpoch = sum, epoch
		}
	}
	// Do the unsynced write even after a synced Put, so that the record's page in the file is
	// allocated now, before the disk can fill up.
	if notes && (!closing || err != nil) {
		if noted := noter.PutLazy(key, b); noted == nil || !put {
			err = noted
		}
	}
	if err == nil {
		r.saved = next
	}
	return err
}

// MarkRestored records in the ledgers of a restored store that an unknown number of messages is
// lost. Of those that the edge accepted after the backup and never sent, the hub knows at most the
// last report's.
func MarkRestored(states StateStore) error {
	s := ledgerStore{states: states, log: slog.New(slog.DiscardHandler)} // discard log lines: the next start of the edge reports any damage
	for _, spec := range s.index() {
		r := s.read(&spec)
		r.Rest.Lost[fleet.EdgeRestored].Unknown = true
		for _, l := range r.Streams {
			l.Agreed = incarnations{}
		}
		if err := s.put(r); err != nil {
			return fmt.Errorf("mark the ledgers of exports as restored: %w", err)
		}
	}
	if err := states.Put(restoreKey, fmt.Append(nil, newEpoch())); err != nil {
		return fmt.Errorf("mark the store as restored: %w", err)
	}
	return nil
}
