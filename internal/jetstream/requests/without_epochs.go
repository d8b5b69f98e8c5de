package requests

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// This file has the origin's side of the checks by identity and timestamp, for readers that compare no epochs.

// Identify returns the identity that a stream shows to the mirror or source that sent header, and an
// error if that expects another stream. own derives from the stream's UID. through is how far the
// requester has copied, or math.MaxUint64 if that is unknown.
//
// Petiole's copies detect a restore by [Restored], so they keep the identity that they know. A source of
// nats-server has only the identity. It gets a new one after a restore, and may exchange the old one
// for it unless it has copied more than the backup had.
func Identify(header []byte, l *command.Lineage, own string, through uint64) (string, error) {
	value, asked := wire.HeaderValue(header, api.HeaderStreamIdentity)
	_, checks := wire.HeaderValue(header, api.HeaderNewestCopied)
	want, identity := string(value), cmp.Or(l.Identity, own)
	before := slices.IndexFunc(l.Restores, func(r command.Restore) bool { return r.Identity == want })
	switch {
	case checks && want != "" && (before >= 0 || want == l.ForNATS(own)):
		return want, nil
	case asked && !checks:
		identity = l.ForNATS(own)
		if before >= 0 && through <= l.Restores[before].Last {
			return identity, nil
		}
	}
	if want != "" && want != identity {
		return identity, api.ErrConsumerStreamIdentityMismatch.With("msg", identity)
	}
	return identity, nil
}

// ParseNewest reads the value of [api.HeaderNewestCopied]. It returns zero unless that identifies a message.
func ParseNewest(value []byte) (mark command.CopyPoint) {
	if _, err := fmt.Sscan(string(value), &mark.Seq, &mark.Time); err != nil || mark.Time == command.UnknownTime {
		return command.CopyPoint{}
	}
	return mark
}

// Restored checks the value of [api.HeaderNewestCopied] against the stream in store. It reports
// whether the stream has lost that message to a restore. shared is then the last sequence that is
// neither newer than the message, nor beyond a backup from which the stream was restored since.
func Restored(newest []byte, store storage.Store, l *command.Lineage) (shared uint64, restored bool) {
	mark := ParseNewest(newest)
	seq, at := mark.Seq, mark.Time
	if seq == 0 {
		return 0, false
	}
	last := store.State().Last
	if later := store.SeqAtTime(at + 1); later <= min(seq, last) {
		if m, err := store.Load(later); err == nil && m.Time > at { // timestamps never decrease within one history
			return min(later-1, l.Shared(at)), true
		}
	}
	if m, err := store.Load(seq); last < seq || err == nil && m.Time != at {
		return min(last, seq-1, l.Shared(at)), true
	}
	return 0, false
}

// HasCopied reports whether store has the message that a mirror or a source has copied last.
func HasCopied(store storage.Store, newest command.CopyPoint) bool {
	if newest.Seq == 0 {
		return false
	}
	m, err := store.Load(newest.Seq)
	return err == nil && m.Time == newest.Time
}

// Restores returns the value of [api.HeaderRestores]. newest is that of [api.HeaderNewestCopied].
func Restores(newest []byte, store storage.Store, l *command.Lineage) string {
	var sameTimeFrom uint64
	if mark := ParseNewest(newest); HasCopied(store, mark) {
		sameTimeFrom = store.SeqAtTime(mark.Time)
	}
	value := fmt.Append(nil, sameTimeFrom)
	for _, r := range l.Restores {
		value = fmt.Appendf(value, " %d %d", uint64(r.Time), r.Last)
	}
	return string(value)
}

// detachedSuffix ends a deliver subject to which no copy subscribes.
const detachedSuffix = "_restored"

// IsDetached reports whether cfg is a result of [Detach] for which its copy has not asked again.
func IsDetached(cfg *api.ConsumerConfig) bool {
	return cfg.OwnedByCopy() && strings.HasSuffix(cfg.DeliverSubject, detachedSuffix)
}

// Detach makes a mirror or a source ask for its durable consumer cfg again, and so learn of a restore. It
// reports whether it has changed cfg.
func Detach(cfg *api.ConsumerConfig) bool {
	if !cfg.OwnedByCopy() || IsDetached(cfg) {
		return false
	}
	cfg.DeliverSubject += detachedSuffix
	return true
}
