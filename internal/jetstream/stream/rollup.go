package stream

import (
	"bytes"
	"slices"
	"strconv"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
	"petiole/storage/stamp"
)

// checkPatternRollup decides whether a publisher's rollup removes the messages of all subjects that
// its own matches. The broker has checked the right to write all of published, the subject before
// the stream's transform.
//
// Exported, sourced, delivered and republished messages have not passed that check, and their pattern could
// match the messages of another origin. So their subjects stay literal.
func (m *Machine) checkPatternRollup(p *prepared, published string, b *staged) *api.Error {
	if m.rules < RulesFourth || !storage.HasWildcard(published) || !subject.Valid(p.msg.Subject) {
		return nil
	}
	if isRelayed(p.msg.Header) {
		return nil
	}
	switch t := m.cfg.SubjectTransform; {
	case published != p.msg.Subject && t != nil && t.Source != "" && !subject.Subset(published, t.Source):
		return api.ErrStreamRollupFailed.With("err", "rollup pattern is wider than the source of the subject transform")
	case b != nil && b.seqs > 0: // it could remove earlier messages of the batch
		return api.ErrStreamRollupFailed.With("err", "batch rollup sub invalid")
	}
	p.pattern = true
	unmarkRollup(&p.msg)
	p.msg.Header = wire.WithHeader(nil, p.msg.Header, wire.HeaderRolledUp, strconv.FormatUint(m.store.State().Last+1, 10))
	return m.checkSize(&p.msg)
}

// isRelayed reports whether a server has marked a message as republished or delivered. It searches the
// whole block, because a blank line hides what was appended from wire.HeaderValue. The first appended
// header may continue an unfinished line, and the next one cannot.
func isRelayed(hdr []byte) bool {
	has := func(text string) bool { return bytes.Contains(hdr, []byte(text)) }
	return has("\nNats-Stream:") || has("Nats-Stream:") && has("\nNats-Subject:") || has(wire.HeaderRolledUp+": "+wire.RolledUpLiteral)
}

// unmarkRollup removes [wire.HeaderRolledUp]. Only the stream's own mark may reach its mirrors.
func unmarkRollup(msg *storage.Message) {
	if msg.Stamped {
		new(stamp.Expander).Expand(msg) // cannot fail: the stamp is new
	}
	if _, marked := wire.HeaderValue(msg.Header, wire.HeaderRolledUp); marked {
		msg.Header = wire.WithoutHeader(nil, msg.Header, wire.HeaderRolledUp)
	}
}

// mirrorsPatternRollup reports whether a mirror's origin has taken the subject of the rollup p as a
// pattern. After a transform, the pattern could match messages that the origin has kept.
func (cs *Copies) mirrorsPatternRollup(p *prepared, in *command.CopyMsg) bool {
	if cs.rules < RulesFourth || p.h.rollup != "sub" || !subject.Valid(in.Subject) {
		return false
	}
	renames := func(t api.SubjectTransform) bool { return t.Destination != "" && t.Destination != t.Source }
	mark, _ := wire.HeaderValue(in.Header, wire.HeaderRolledUp)
	return string(mark) == strconv.FormatUint(in.Seq, 10) && cs.transform == nil && !slices.ContainsFunc(cs.cfg.Mirror.SubjectTransforms, renames)
}
