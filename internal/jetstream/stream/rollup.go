package stream

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/subject"
	"petiole/internal/wire"
	"petiole/storage"
)

// checkPatternRollup decides whether a publisher's rollup removes the messages of all subjects that
// its own matches. The broker has checked the right to write all of published, the subject before
// the stream's transform.
//
// Exported, copied and republished messages have not passed that check, and their pattern could
// match the messages of another origin. So their subjects stay literal.
func (m *Machine) checkPatternRollup(p *prepared, published string, b *staged) *api.Error {
	if m.rules < RulesFourth || !storage.HasWildcard(published) || !subject.Valid(p.msg.Subject) {
		return nil
	}
	if _, republished := wire.HeaderValue(p.msg.Header, "Nats-Stream"); republished {
		return nil
	}
	switch t := m.cfg.SubjectTransform; {
	case published != p.msg.Subject && t != nil && t.Source != "" && !subject.Subset(published, t.Source):
		return api.ErrStreamRollupFailed.With("err", "rollup pattern is wider than the source of the subject transform")
	case b != nil && b.seqs > 0: // it could remove earlier messages of the batch
		return api.ErrStreamRollupFailed.With("err", "batch rollup sub invalid")
	}
	p.pattern = true
	return nil
}
