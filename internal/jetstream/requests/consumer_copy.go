package requests

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"petiole/internal/broker"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/protocol/wire"
	"petiole/internal/subject"
	"petiole/storage"
)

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

// CopiedThrough returns how far the mirror or source has copied that asks for the consumer cfg, or
// math.MaxUint64 if cfg does not show that.
func CopiedThrough(cfg *api.ConsumerConfig) uint64 {
	if cfg.DeliverPolicy == api.DeliverAll || cfg.DeliverPolicy == api.DeliverByStartSequence {
		return max(cfg.OptStartSeq, 1) - 1
	}
	return math.MaxUint64
}

// ParseNewest reads the value of [api.HeaderNewestCopied]. It returns zero unless that identifies a message.
func ParseNewest(value []byte) (mark command.CopyMark) {
	if _, err := fmt.Sscan(string(value), &mark.Seq, &mark.Time); err != nil || mark.Time == command.UnknownTime {
		return command.CopyMark{}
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
func HasCopied(store storage.Store, newest command.CopyMark) bool {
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

// AdaptToOrigin adjusts cfg, the consumer that a mirror or a source asks for, to the retention
// policy of the stream being copied. old is the existing consumer of that name, or nil.
//
// A stream with limits retention keeps its messages regardless of consumers, so each request gets a
// new consumer. An interest or work-queue stream must keep its messages until they are copied, so
// its consumer is durable and requires acknowledgements.
func AdaptToOrigin(cfg, old *api.ConsumerConfig, stream *api.StreamConfig) {
	resumes := old != nil && old.Sourcing && old.Durable != ""
	switch {
	case !cfg.Direct || !cfg.Sourcing || cfg.Name == "":
	case stream.Retention == api.LimitsPolicy && !resumes:
		cfg.Name += "-" + consumer.NewName()
		return
	default:
		cfg.Direct, cfg.Durable, cfg.AckPolicy = false, cfg.Name, api.AckFlowControl
		cfg.AckWait, cfg.MaxDeliver, cfg.InactiveThreshold = 0, 0, 0
		cfg.Heartbeat = max(cfg.Heartbeat, time.Second) // a durable consumer survives a restart, so its receiver need not notice one quickly
	}
	if resumes && cfg.Sourcing && cfg.Durable != "" { // the existing consumer continues at its ack floor
		cfg.DeliverPolicy, cfg.OptStartSeq, cfg.OptStartTime = old.DeliverPolicy, old.OptStartSeq, old.OptStartTime
		cfg.Heartbeat = old.Heartbeat // the heartbeat cannot be updated; the requester reads the actual value from the response
	}
}

// CheckTakeover refuses cfg, the consumer that a mirror or a source asks for, if another edge reads through
// old. Copies of one store ask for the same name, and would each get a part of the messages. listens
// reports whether old has a subscriber.
func CheckTakeover(cfg, old *api.ConsumerConfig, listens func() bool) error {
	if old == nil || !old.Sourcing || old.Durable == "" {
		return nil
	}
	holder, asker := old.Metadata[broker.OriginKey], cfg.Metadata[broker.OriginKey]
	if holder == "" || asker == "" || subject.Token(holder, 1) == subject.Token(asker, 1) || !listens() {
		return nil
	}
	refused := *api.ErrConsumerNameExist
	refused.Description += ": another edge reads through " + cfg.Name + ", because both stores come from one image; delete the copying stream at this edge, and create it again"
	return &refused
}

// DurableSuccessor returns the configuration of the durable consumer that replaces direct, the
// consumer of a mirror or a source, when a limits stream gets interest retention. It is the
// consumer that [AdaptToOrigin] would create for the same request then, except that it has no
// subscriber yet. The result is nil for any other consumer.
func DurableSuccessor(direct *api.ConsumerConfig, stream *api.StreamConfig) *api.ConsumerConfig {
	suffix := strings.LastIndexByte(direct.Name, '-')
	if !direct.Direct || !direct.Sourcing || suffix <= 0 {
		return nil
	}
	cfg := direct.Clone()
	cfg.Name, cfg.DeliverSubject = cfg.Name[:suffix], cfg.DeliverSubject+"_"
	AdaptToOrigin(cfg, nil, stream)
	return cfg
}
