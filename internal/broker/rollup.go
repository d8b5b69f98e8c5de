package broker

import (
	"bytes"

	"petiole/internal/subject"
	"petiole/internal/wire"
)

// A rollup on a subject with wildcards makes a stream remove the messages of all matching subjects.
// The stream may be on another node, so each way into an account checks the right to that.

// RollsUpPattern reports whether a message may be such a rollup.
func RollsUpPattern(subj, hdr []byte) bool {
	return bytes.Contains(hdr, []byte("Nats-Rollup")) && subject.HasWildcard(text(subj))
}

// mayPublishAll reports whether every subject of pattern is permitted.
func (p *perms) mayPublishAll(pattern []byte) bool {
	return p == nil || (len(p.pub.Allow) > 0 || p.responses == nil) && p.pub.PermitsAll(string(pattern))
}

// headerForStream returns the current message's header block as a stream gets it. Nobody has checked
// the right to the subject of a consumer's delivery, so its rollup must stay literal.
func (p *Publisher) headerForStream() []byte {
	if RollsUpPattern(p.subj, p.hdr) && !p.isPublication() {
		return withLiteralRollup(p.hdr)
	}
	return p.hdr
}

// withLiteralRollup returns a copy of hdr by which a rollup replaces only its literal subject.
func withLiteralRollup(hdr []byte) []byte {
	return wire.WithHeader(nil, hdr, wire.HeaderRolledUp, wire.RolledUpLiteral)
}

// widensRollup reports whether the current message would roll up more, as subj in the other account,
// than both its publisher and the route may write.
func (x *importRoute) widensRollup(p *Publisher, subj []byte) bool {
	return RollsUpPattern(subj, p.hdr) && (!subject.HasWildcard(text(p.to)) || !subject.Subset(string(p.to), x.subject))
}
