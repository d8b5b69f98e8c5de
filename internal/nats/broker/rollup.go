package broker

import (
	"bytes"

	"petiole/internal/base/subject"
	"petiole/internal/nats/wire"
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
// the right to the subject of a consumer's delivery, so its rollup must stay literal, and purge no stream.
func (p *Publisher) headerForStream() []byte {
	if !bytes.Contains(p.hdr, []byte("Nats-Rollup")) || p.isPublication() {
		return p.hdr
	}
	hdr := withoutPurge(p.hdr)
	if RollsUpPattern(p.subj, hdr) {
		return withLiteralRollup(hdr)
	}
	return hdr
}

// withoutPurge returns a copy of hdr without "Nats-Rollup: all". Like a stream, it reads every line.
func withoutPurge(hdr []byte) []byte {
	kept := make([]byte, 0, len(hdr))
	for line := range bytes.SplitAfterSeq(hdr, []byte("\r\n")) {
		if value, ok := bytes.CutPrefix(line, []byte("Nats-Rollup:")); !ok || !bytes.EqualFold(bytes.TrimSpace(value), []byte("all")) {
			kept = append(kept, line...)
		}
	}
	return kept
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
