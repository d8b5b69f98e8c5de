package export

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/service"
	"petiole/sync/frame"
)

// A backup has readings that the edge dealt with afterwards, under the configuration of that time. This
// file keeps a later configuration from sending them again in another form.

// finishBackup reduces the backup's readings by a rule that is about to end. The ledgers are not open.
func (r *Reduction) finishBackup(streams []*jetstream.Stream) error {
	for _, older := range []bool{true, false} {
		for _, raw := range streams {
			h, held := holdFor(raw, plan.RawRow(targetOf(r.derived)))
			if !held || closed(raw) != older {
				continue
			}
			p, _ := r.position(uidOf(raw))
			r.putFirst(position{UID: uidOf(raw), Through: max(p.Through, h.Through), Msgs: p.Msgs})
			for end := r.BackupEnds[uidOf(raw)]; r.Positions[0].Through < end; {
				r.reader = reader{src: raw, filter: subjectFilter{only: h.Subjects}}
				if _, err := r.reduceThrough(end); err != nil {
					return err
				}
				if err := r.write(context.Background(), r.take(), service.OverLimits); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// backupKey is the key of a [backup] in the StateStore.
const backupKey = "backup"

// backup lists what the exports without a rule had not sent in the backup that was restored last.
type backup struct {
	Restore  uint32            `json:"restore"`
	Backlogs []restoredBacklog `json:"backlogs,omitempty"`
}

type restoredBacklog struct {
	Spec
	UID string `json:"uid"`
	End uint64 `json:"end"` // later sequences may have had other messages before the restore

	settled bool   // a hub has answered
	sent    uint64 // how far that hub has the backlog
}

// noteBackup stores the backup at the first start after a restore, before clients connect.
func (s *ledgerStore) noteBackup(e *jetstream.Engine) error {
	var had backup
	b := backup{Restore: s.lastRestore()}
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
		for _, h := range st.Holds() {
			if h.Through < st.Opened() && !plan.IsRawRow(h.To) {
				spec := Spec{Account: shortAccount(st.Account()), Subjects: h.Subjects, To: h.To}
				b.Backlogs = append(b.Backlogs, restoredBacklog{Spec: spec, UID: uidOf(st), End: st.Opened()})
			}
		}
	}
	encoded, _ := json.Marshal(&b) // strings and numbers always encode
	return s.states.Put(backupKey, encoded)
}

// settle learns from the hub's response to a rule's results how far it has the backlogs.
func (b *backup) settle(results *Spec, others []frame.OtherStream) {
	for i := range b.Backlogs {
		l := &b.Backlogs[i]
		if l.Account != results.Account || l.To != results.To {
			continue
		}
		l.settled, l.sent = true, 0
		for _, o := range others {
			if o.UID.String() == l.UID && o.Msgs <= o.Through { // more messages show another history of the stream
				l.sent = min(o.Through, l.End)
			}
		}
	}
}

var errBackupUnsettled = errors.New("the readings wait for the link, because this edge's backup is older than the rule, and the hub may have some of them already")

// sentRaw returns the sequence up to which the hub got the readings of a restored src before the rule
// began. only lists their subjects, or is nil. The rule would otherwise begin after the sequence after.
func (x *Ledger) sentRaw(src Source, only []string, after uint64) (uint64, error) {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	for _, l := range x.all.backup.Backlogs {
		covers := l.Subjects == nil || only != nil && !slices.ContainsFunc(only, func(subj string) bool { return !within(subj, l.Subjects) })
		if l.UID != uidOf(src) || plan.RawRow(l.To) != x.record.To || l.End <= after || !covers {
			continue
		}
		if !l.settled {
			return 0, errBackupUnsettled
		}
		return l.sent, nil
	}
	return 0, nil
}
