package service

import (
	"context"
	"slices"
	"strings"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/stream"
	"petiole/internal/protocol/wire"
)

// A stream may be exported to the hub's stream that it sources, directly or through an import. Whether a
// message then circles depends on the hub's settings too. So the driver waits until one proves it.

const textCycle = "detected cycle: this stream is exported to its own source, and a message has come back: filter the source, or remove it or the export"

// checkCycle ends the feed if b has a message that the source has copied before, and would export again.
func (d *driver) checkCycle(ctx context.Context, b *origin.Batch) error {
	i := slices.IndexFunc(b.Msgs, func(m command.CopyMsg) bool {
		if !d.rename.hasCopied(&m, b.To.Origin) {
			return false
		}
		_, sent := d.env.Exports(d.r.ID, []byte(m.Subject))
		return sent
	})
	if i < 0 {
		return nil
	}
	return d.awaitEdit(ctx, d.r.Config(), b.Msgs[i].Seq, textCycle)
}

// hasCopied reports whether m shows that a source with the same selection has copied it from the origin with
// this identity, under the same subject or a shorter one. A message with an ID does not count, because
// the duplicate window ends its circle.
func (r *renamer) hasCopied(m *command.CopyMsg, identity string) bool {
	value, sourced := wire.HeaderValue(m.Header, stream.HeaderStreamSource)
	if !sourced || r.name == "" {
		return false
	}
	_, hasID := wire.HeaderValue(m.Header, "Nats-Msg-Id")
	_, rest, selected := strings.Cut(string(value), r.selection)
	subj, from, _ := strings.Cut(rest, " ")
	return !hasID && selected && from == identity && (m.Subject == subj || strings.HasSuffix(m.Subject, "."+subj))
}
