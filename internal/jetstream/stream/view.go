package stream

import (
	"fmt"
	"strconv"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// view is the part of a machine's state that [Holds], [Schedules] and [Copies] read. Each of them
// changes only its own state. They decide, and the machine stores and removes the messages.
type view struct {
	cfg       api.StreamConfig
	store     storage.Store
	rules     Rules
	transform *Transform // subject transform for incoming messages; nil if none
	ages      ages
	lastTime  int64 // time of the last message ever stored
}

// firstRules reports whether the current record is replayed under RulesFirst.
func (v *view) firstRules() bool { return v.rules == RulesFirst }

// stampModulus is a prime, so that a clock of any resolution reaches all remainders.
const stampModulus = 999_983

// stamp returns the timestamp of a message that arrives at the wall time now.
//
// Timestamps never decrease, so they stand still while the clock is behind the last one. A restored copy of the
// stream would then repeat both sequences and timestamps, by which sinks tell equal messages apart. So stamp adds
// less than a millisecond: the result's remainder is that of the latest logged clock reading, in microseconds.
func (v *view) stamp(now int64) int64 {
	if v.rules < RulesFourth || v.ages.wall <= 0 || now >= v.lastTime-int64(time.Second) {
		return max(now, v.lastTime)
	}
	shift := (v.ages.wall/int64(time.Microsecond)%stampModulus - v.lastTime%stampModulus + stampModulus) % stampModulus
	return max(v.lastTime+shift, v.lastTime) // the sum may overflow
}

// mapped applies the subject transform. places is how far the message's sequence will be beyond the
// stream's last one. That sequence and the message's time seed any random tokens in the transform,
// so that every replay produces the same subject.
func (v *view) mapped(subject string, at int64, places uint64) string {
	if v.transform != nil {
		if to, ok := v.transform.ApplySeeded(subject, uint64(at)^(v.store.State().Last+places)<<40); ok {
			return to
		}
	}
	return subject
}

// latest returns the last message on a literal subject, including the earlier messages of a batch.
func (v *view) latest(name string, b *staged) (msg storage.Message, found bool, err error) {
	if b != nil && b.latest[name] != nil {
		return *b.latest[name], true, nil
	}
	s, ok := v.store.Subject(name)
	if !ok {
		return msg, false, nil
	}
	if msg, err = v.store.Load(s.Last); err != nil {
		return msg, false, fmt.Errorf("loading the last message of %q: %w", name, err)
	}
	return msg, true, nil
}

// outliveMarker raises a message's TTL to the delete marker TTL. Otherwise an older marker of the
// subject could outlive the message, and no new marker would be created.
func (v *view) outliveMarker(p *prepared) {
	least := v.cfg.SubjectDeleteMarkerTTL.Truncate(time.Second)
	if v.firstRules() || p.ttl <= 0 || p.ttl >= least || v.cfg.MaxMsgsPer == 1 {
		return
	}
	p.ttl = least
	p.msg.Header = wire.WithHeader(nil, wire.WithoutHeader(nil, p.msg.Header, HeaderTTL), HeaderTTL, strconv.Itoa(int(least/time.Second)))
}

// rollsUp reports whether the stream honours rollup headers in messages from edges.
func (v *view) rollsUp() bool { return v.cfg.AllowRollup && !v.cfg.DenyPurge }
