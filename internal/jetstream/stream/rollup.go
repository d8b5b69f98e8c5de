package stream

import (
	"bytes"
	"slices"
	"strconv"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/subject"
	"petiole/internal/wire"
	"petiole/storage"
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
	// Search the whole block: a blank line in it hides what a server has appended from wire.HeaderValue.
	if bytes.Contains(p.msg.Header, []byte("Nats-Stream:")) || bytes.Contains(p.msg.Header, []byte(wire.HeaderRolledUp+": "+wire.RolledUpLiteral)) {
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

// unmarkRollup removes [wire.HeaderRolledUp]. Only the stream's own mark may reach its mirrors.
func unmarkRollup(msg *storage.Message) {
	if _, marked := wire.HeaderValue(msg.Header, wire.HeaderRolledUp); marked {
		msg.Header = wire.WithoutHeader(nil, msg.Header, wire.HeaderRolledUp)
	}
}

// mirrorsPatternRollup reports whether a mirror's origin has taken the subject of the rollup p as a
// pattern. After a transform, the pattern could match messages that the origin has kept.
func (m *Machine) mirrorsPatternRollup(p *prepared, in *command.CopyMsg) bool {
	if m.rules < RulesFourth || p.h.rollup != "sub" || !subject.Valid(in.Subject) {
		return false
	}
	renames := func(t api.SubjectTransform) bool { return t.Destination != "" && t.Destination != t.Source }
	mark, _ := wire.HeaderValue(in.Header, wire.HeaderRolledUp)
	return string(mark) == strconv.FormatUint(in.Seq, 10) && m.transform == nil && !slices.ContainsFunc(m.cfg.Mirror.SubjectTransforms, renames)
}
