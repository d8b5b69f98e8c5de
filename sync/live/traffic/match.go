package traffic

import (
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/guard"
)

// Each message is checked against its entry, and at a hub against the edge's rights. This file decides
// in advance what is the same for all messages of an entry.

// Pattern is the subject of an entry, as the edge sees it.
type Pattern struct {
	text string
	stem string // "a.b." if text is "a.b.>"; empty unless that is its only wildcard
}

// NewPattern prepares a valid subject.
func NewPattern(text string) Pattern {
	if stem, ok := strings.CutSuffix(text, ".>"); ok && !subject.HasWildcard(stem) {
		return Pattern{text, stem + "."}
	}
	return Pattern{text: text}
}

// Matches is [plan.Matches] for a valid subject.
func (p *Pattern) Matches(subj []byte) bool {
	if p.stem != "" {
		return HasPrefix(subj, p.stem)
	}
	return plan.Matches(p.text, subj)
}

// NoteRights records the edge's rights if they permit every subject of a hub's entry.
func (e *Entry) NoteRights(r *plan.Rights) {
	all := e.LocalPrefix + e.Pattern.text
	whole := r.MayPublishAll(all)
	if e.Outbound {
		whole = r.MaySubscribe(all, "") && !guard.Overlaps(r.Subscribe.Deny, all, "")
	}
	if whole && !guard.Internal(all) { // reserved subjects have further rules
		e.permittedBy.Store(r)
	}
}

// MayPublish reports whether the edge may publish to a subject of a hub's entry.
func (e *Entry) MayPublish(r *plan.Rights, subj []byte) bool {
	return e.permittedBy.Load() == r || r.MayPublish(string(subj))
}

// MayReceive is the function [mayReceive] for a subject of a hub's entry.
func (e *Entry) MayReceive(r *plan.Rights, subj []byte, groups []string) bool {
	return len(groups) == 0 && e.permittedBy.Load() == r || mayReceive(r, string(subj), groups)
}

// mayReceive reports whether the edge may receive a message on subj for each of the queue groups.
// With no groups, it checks the right for a plain subscription.
func mayReceive(r *plan.Rights, subj string, groups []string) bool {
	if len(groups) == 0 {
		return r.MayReceive(subj, "")
	}
	return !slices.ContainsFunc(groups, func(g string) bool { return !r.MayReceive(subj, g) })
}
