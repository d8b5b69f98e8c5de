package service

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
)

// Exports and external sources can form a circle that no server sees as a whole. So a source waits until a
// message proves one. Each source replaces Nats-Stream-Source, which so shows only a circle with one source.
// For longer ones, a source that copies a copy adds its mark to [stream.HeaderCopiedBy].
//
// A mirror must not change messages. It asks the link whether its export leads back to its origin.

const (
	textCycle       = "detected cycle: a message that this source has copied has come back through an export or another source: filter one of them, or remove it"
	textMirrorCycle = "detected cycle: this mirror is exported to its own origin: remove the export, or give it another target or a prefix outside the mirror's filter"
	// maxMarks bounds the marks of a message. The oldest go first.
	maxMarks = 16
)

// checkCycle ends the feed if b has a message that would circle. Otherwise it marks the messages that may.
func (d *driver) checkCycle(ctx context.Context, b *origin.Batch) error {
	cfg := d.r.Config()
	if d.mirror {
		if len(b.Msgs) > 0 && cfg.Import == nil && d.env.Feeds.Circles(d.r.ID.Account, cfg) {
			return d.awaitEdit(ctx, cfg, b.Msgs[0].Seq, textMirrorCycle)
		}
		return nil
	}
	var mark string
	for i := range b.Msgs {
		m := &b.Msgs[i]
		value, sourced := wire.HeaderValue(m.Header, stream.HeaderStreamSource)
		if !sourced {
			if _, stale := wire.HeaderValue(m.Header, stream.HeaderCopiedBy); stale { // a client has published a copied message again
				m.Header = wire.WithoutHeader(nil, m.Header, stream.HeaderCopiedBy)
			}
			continue
		}
		if mark == "" {
			mark = api.ShortHash(string(d.firstUID[:]) + d.key + b.To.Origin)
		}
		_, exported := d.env.Exports(d.r.ID, []byte(m.Subject))
		returned := d.rename.wrote(string(value), m, b.To.Origin)
		marks, _ := wire.HeaderValue(m.Header, stream.HeaderCopiedBy)
		rounds := bytes.Count(marks, []byte(mark))
		if _, hasID := wire.HeaderValue(m.Header, stream.HeaderMsgID); hasID && cfg.Duplicates > 0 {
			rounds-- // the duplicate window gets one chance to end the circle
		} else if returned && exported {
			rounds++
		}
		if rounds > 0 {
			return d.awaitEdit(ctx, cfg, m.Seq, textCycle)
		}
		if returned || exported || d.source.External != nil {
			m.Header = withMark(m.Header, marks, mark)
		}
	}
	return nil
}

// withMark returns header with mark after its earlier marks.
func withMark(header, marks []byte, mark string) []byte {
	list := strings.Fields(string(marks))
	list = append(slices.Delete(list, 0, max(len(list)+1-maxMarks, 0)), mark)
	return withLastHeader(header, stream.HeaderCopiedBy, strings.Join(list, " "))
}

// wrote reports whether value, the Nats-Stream-Source of m, shows that a source with the same selection has copied m
// from the origin with this identity, under the same subject or a shorter one.
func (r *renamer) wrote(value string, m *command.CopyMsg, identity string) bool {
	_, rest, selected := strings.Cut(value, r.selection)
	subj, from, _ := strings.Cut(rest, " ")
	return selected && from == identity && (m.Subject == subj || strings.HasSuffix(m.Subject, "."+subj))
}
