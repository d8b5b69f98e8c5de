package export

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"iter"
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/service"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/frame"
)

// A backup has readings that the edge dealt with afterwards, under the configuration of that time. This
// file keeps a later configuration from sending them again in another form.

// heldStreams yields the streams that hold the rule's readings, those with older readings first.
func (r *Reduction) heldStreams(streams []*jetstream.Stream) iter.Seq2[*jetstream.Stream, Hold] {
	return func(yield func(*jetstream.Stream, Hold) bool) {
		for _, older := range []bool{true, false} {
			for _, raw := range streams {
				if h, held := holdFor(raw, plan.RawRow(targetOf(r.derived))); held && closed(raw) == older && !yield(raw, h) {
					return
				}
			}
		}
	}
}

// followHold is [Reduction.Follow] while the ledgers are not open.
func (r *Reduction) followHold(raw *jetstream.Stream, h Hold) {
	p, _ := r.position(uidOf(raw))
	p.UID, p.Through, p.Only = uidOf(raw), max(p.Through, h.Through), h.Subjects
	r.putFirst(p)
	r.reader = reader{src: raw, filter: subjectFilter{only: h.Subjects}}
}

// finishBackup reduces the backup's readings by a rule that is about to end.
func (r *Reduction) finishBackup(streams []*jetstream.Stream) error {
	for raw, h := range r.heldStreams(streams) {
		r.followHold(raw, h)
		for end := r.BackupEnds[uidOf(raw)]; r.Positions[0].Through < end; r.bytes = 0 {
			if _, err := r.reduceThrough(end); err != nil {
				return err
			}
			if err := r.write(context.Background(), r.take(), service.OverLimits); err != nil {
				return err
			}
		}
	}
	return nil
}

// noteRepeated records that the results so far come from a backup.
func (r *Reduction) noteRepeated() { r.Repeated = r.derived.State().Last + uint64(r.core.Results()) }

// doubtRepeated tells an heir with another target that it takes over results of a backup. The former
// target may have got them after the backup, and the edge may no longer ask it.
func (r *Reduction) doubtRepeated(to string, store *ledgerStore) error {
	st := r.derived
	if to == targetOf(st) || r.Repeated <= r.Sent {
		return nil
	}
	store.log.Warn("results of the restored backup go to a new target; look for duplicates in the former one", "to", to, "former", targetOf(st), "messages", r.Repeated-r.Sent)
	heir := store.read(&Spec{Account: accounts.Short(st.Account()), Stream: st.Name(), To: to})
	heir.Repeated = time.Now().Unix()
	return store.put(heir)
}

// redoLostRecord writes the record that a crash has kept from a rule which is about to change. A backup
// would give those readings to this rule too. A longer backlog is left to the next rule.
func (r *Reduction) redoLostRecord(streams []*jetstream.Stream) error {
	read := false
	for raw, h := range r.heldStreams(streams) {
		if _, known := r.position(uidOf(raw)); !known { // Follow decides where the rule begins
			continue
		}
		r.followHold(raw, h)
		for r.Positions[0].Through < min(raw.Opened(), raw.DurableState().Last) && !r.Full() {
			read = true
			if _, err := r.reduceThrough(raw.Opened()); err != nil {
				return err
			}
		}
		if r.Full() {
			break
		}
	}
	if !read {
		return nil
	}
	return r.writeNow()
}

// backupKey is the key of a [backup] in the StateStore.
const backupKey = "backup"

// backup lists what the exports without a rule had not sent in the backup that was restored last.
type backup struct {
	Restore  uint32            `json:"restore"`
	Backlogs []restoredBacklog `json:"backlogs,omitempty"`
	// Ends has the last sequences of all streams with messages, by UID. Any of them may get a rule.
	Ends map[string]uint64 `json:"ends,omitempty"`
}

type restoredBacklog struct {
	Spec
	UID string `json:"uid"`
	End uint64 `json:"end"` // later sequences may have had other messages before the restore

	hub *frame.Position // the former export's; nil until a hub has answered
}

// noteBackup stores the backup at the first start after a restore, before clients connect.
func (s *ledgerStore) noteBackup(e *jetstream.Engine) error {
	var had backup
	b := backup{Restore: s.lastRestore(), Ends: map[string]uint64{}}
	if _, err := s.get(backupKey, &had); err != nil || had.Restore == b.Restore {
		return err
	}
	for _, spec := range s.index() {
		var r record
		if _, err := s.get(recordPrefix+spec.key(), &r); err != nil || r.Restore.ID == b.Restore {
			return err // an earlier run has opened the ledgers, so the streams no longer end with the backup
		}
	}
	for _, st := range e.Streams() {
		if st.State().Msgs > 0 {
			b.Ends[uidOf(st)] = st.Opened()
		}
		for _, h := range st.Holds() {
			if h.Through < st.Opened() && !plan.IsRawRow(h.To) {
				spec := Spec{Account: accounts.Short(st.Account()), Subjects: h.Subjects, To: h.To}
				b.Backlogs = append(b.Backlogs, restoredBacklog{Spec: spec, UID: uidOf(st), End: st.Opened()})
			}
		}
	}
	encoded, _ := json.Marshal(&b) // strings and numbers always encode
	return s.states.Put(backupKey, encoded)
}

// enterBackup makes the windows close where the backup of a newly followed stream ends. The backup may
// be older than the rule, or come from other hardware. The hub has summaries of these windows nevertheless.
func (r *Reduction) enterBackup(p position) {
	end := r.ledger.all.backup.Ends[p.UID] // never changes once the ledgers are open
	if end <= p.Through {
		end = ownBackup(r.src).Last
	}
	if end <= p.Through {
		return
	}
	if r.BackupEnds == nil {
		r.BackupEnds = map[string]uint64{}
	}
	r.BackupEnds[p.UID] = end
}

// ownBackup returns the latest restore of src from a backup of that stream alone, or zero.
func ownBackup(src Source) command.Restore {
	if list := restoresOf(src); len(list) > 0 && list[len(list)-1].UID != [16]byte{} {
		return list[len(list)-1]
	}
	return command.Restore{}
}

// reducedBefore returns how far the rule has reduced the readings of a restored stream in other streams, and
// how far it may have.
func (r *Reduction) reducedBefore(src Source) (proven, possible uint64) {
	for _, p := range r.Positions {
		uid := parseUID(p.UID)
		shared := sharedWith(src, uid, p.Through, r.ledger.all.store.states, forRules)
		proven = max(proven, shared.Through)
		if r.ledger.Replaces(uid) {
			possible = max(possible, shared.Through+shared.Doubtful)
		}
		if last := inherited(src, uid); last > possible && r.mayHaveForgotten() {
			possible = last
		}
	}
	return proven, possible
}

// mayHaveForgotten reports whether the hub may have results from a time that this store has lost.
func (r *Reduction) mayHaveForgotten() bool {
	_, _, answered := r.ledger.results()
	results, _ := formerState(r.ledger.all.store.states, r.derived.UID(), targetOf(r.derived))
	return !answered || results.Regressions > 0
}

// identity returns what goes into the IDs of the current stream's summaries: its UID, and the target, because
// two rules may read one stream. While the rule reads a stream's backup, the UID is that of the original. Its
// summaries then repeat their IDs, and readers drop them.
func (r *Reduction) identity() [16]byte {
	uid := r.src.UID()
	if b := ownBackup(r.src); b.Last > 0 && r.BackupEnds[uidOf(r.src)] == b.Last {
		uid = b.UID
	}
	digest := sha256.Sum256(append(uid[:], targetOf(r.derived)...))
	return [16]byte(digest[:])
}

// AskForBacklogs gets the hub's positions of the backlogs that a rule has taken over from a backup.
// x is the ledger of the rule's results; for other exports it does nothing.
func (x *Ledger) AskForBacklogs(ask func(exportdata.UID) (frame.Position, error)) error {
	r := x.record
	hasReadings := func(s Spec) bool { return s.Account == r.Account && s.To == plan.RawRow(r.To) }
	if !slices.ContainsFunc(x.all.specs, hasReadings) {
		return nil
	}
	for i, l := range x.all.restoredBacklogs() {
		if l.hub != nil || l.Account != r.Account || l.To != r.To {
			continue
		}
		hub, err := ask(parseUID(l.UID))
		if err != nil {
			return err
		}
		x.all.mu.Lock()
		x.all.backup.Backlogs[i].hub = &hub
		x.all.mu.Unlock()
	}
	return nil
}

func (ls *Ledgers) restoredBacklogs() []restoredBacklog {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return slices.Clone(ls.backup.Backlogs)
}

var errBackupUnsettled = errors.New("the readings wait for the link, because this edge's backup is older than the rule, and the hub may have some of them already")

// sentRaw returns the sequence up to which the hub provably got the readings of a restored src before the
// rule began. only lists their subjects, or is nil. The rule would otherwise begin after the sequence after.
func (x *Ledger) sentRaw(src Source, only []string, after uint64) (uint64, error) {
	for _, l := range x.all.restoredBacklogs() {
		covers := l.Subjects == nil || only != nil && !slices.ContainsFunc(only, func(subj string) bool { return !subject.Within(subj, l.Subjects) })
		if l.UID != uidOf(src) || plan.RawRow(l.To) != x.record.To || l.End <= after || !covers {
			continue
		}
		if l.hub == nil {
			return 0, errBackupUnsettled
		}
		sent, err := l.proven(src, after)
		if doubted := min(l.hub.Through, l.End); err == nil && sent < doubted {
			x.all.log.Warn("nothing proves that the hub has these readings of the restored backup, so the rule reduces them; look for raw duplicates at the hub",
				"to", l.To, "first", sent+1, "last", doubted)
			x.doubtReadings(heldBetween(src, only, sent, doubted))
		}
		return sent, err
	}
	return 0, nil
}

// proven returns how far the hub has the backlog, which begins after the sequence after. Its position
// alone proves nothing: another backup may have sent other messages under the same sequences.
func (l *restoredBacklog) proven(src Source, after uint64) (uint64, error) {
	hub := l.hub
	after = max(after, min(delivered(src.Runs(), *hub, 1), l.End))
	points := hubPoints(&State{UID: src.UID(), Origin: after + 1}, *hub, false)
	c, err := compare(points, after, l.End, Chain(src, l.Subjects))
	return c.joined, err
}
