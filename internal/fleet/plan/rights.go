package plan

import (
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
)

// Rights say what an edge may do in its account at the hub, besides exporting. They name subjects
// as the hub sees them. The zero value permits nothing. Treat shared Rights as immutable.
type Rights struct {
	Publish   Permission `json:"publish,omitzero"`
	Subscribe Permission `json:"subscribe,omitzero"`
	Read      []Import   `json:"read,omitempty"` // the streams that the edge may import, each limited to its filter
	// ReadByPublish also permits importing a stream if Publish permits creating a consumer on it.
	// It is set for an edge that logs in with a JWT, because a JWT has no other way to name
	// streams.
	ReadByPublish bool `json:"-"`
	// Manage is set if the edge's plan has it. An edge whose own file has it needs no such right.
	Manage bool `json:"-"`
	// Named lists the subjects of Subscribe.Allow that [Rights.For] has made from the edge's name.
	Named []string `json:"-"`
}

// Permission permits the subjects that match Allow or Live, and do not match Deny. Unlike a NATS
// client's permission, it permits nothing if Allow and Live are both empty. For subscribing, an
// item of Allow or Deny may have the form "subject queue", and then applies only to those queue
// groups.
type Permission struct {
	Allow []string `json:"allow,omitempty"`
	Live  []string `json:"live,omitempty"` // the patterns of live entries; see [Matches]
	Deny  []string `json:"deny,omitempty"`
}

// Rights returns the rights that an edge needs to carry out the plan, together with those in extra.
func (p *Plan) Rights(extra Rights) *Rights {
	r := extra
	r.Manage = p.Manage
	r.Publish.Live, r.Subscribe.Live = slices.Clip(r.Publish.Live), slices.Clip(r.Subscribe.Live)
	for _, l := range p.Live {
		if l.IsUp() {
			r.Publish.Live = append(r.Publish.Live, l.HubSubject())
		} else {
			r.Subscribe.Live = append(r.Subscribe.Live, l.HubSubject())
		}
	}
	r.Read = slices.Concat(r.Read, p.Imports)
	return &r
}

// IsZero reports whether the rights are empty, and so permit nothing.
func (r Rights) IsZero() bool {
	return len(r.Publish.Allow)+len(r.Publish.Live)+len(r.Subscribe.Allow)+len(r.Subscribe.Live)+len(r.Read) == 0 && !r.Manage
}

// MayPublish reports whether the edge may publish a message on subj.
func (r *Rights) MayPublish(subj string) bool {
	return r.Publish.covers(subj, "", false) && guard.PermitsRestore(r.Publish.Deny, subj)
}

// MayPublishAll reports whether the edge may publish on every subject of pattern.
func (r *Rights) MayPublishAll(pattern string) bool {
	return r.Publish.covers(pattern, "", true) && !guard.Overlaps(r.Publish.Deny, pattern, "")
}

// MayReceive reports whether the edge may get a message on subj for the queue group, or for a plain
// subscription if queue is "". Call it for each message, because a permitted wildcard subscription
// can match denied subjects.
func (r *Rights) MayReceive(subj, queue string) bool { return r.Subscribe.covers(subj, queue, false) }

// MaySubscribe reports whether the edge may subscribe to pattern.
func (r *Rights) MaySubscribe(pattern, queue string) bool {
	return r.Subscribe.covers(pattern, queue, true)
}

// covers reports whether the permission allows s. s is a subscription's pattern if isPattern is
// true, and otherwise a published subject.
func (p *Permission) covers(s, queue string, isPattern bool) bool {
	listed := guard.Matches[string]
	if isPattern {
		listed = guard.Covers
	}
	live := false
	for i, pattern := range p.Live {
		live = live || (!guard.Internal(s) || !subject.LeadingWildcard(pattern)) && listed(p.Live[i:i+1], s, queue)
	}
	return (live || listed(p.Allow, s, queue)) && !listed(p.Deny, s, queue)
}

// CheckLive returns an error unless the rights allow the whole subject pattern of the live entry l.
// Single subjects and queue groups within the pattern may still be denied. MayPublish and
// MayReceive check those for each message.
func (r *Rights) CheckLive(l Live) error {
	s := l.HubSubject()
	if l.IsUp() {
		if !r.Publish.covers(s, "", true) {
			return fmt.Errorf("the hub does not permit this edge to publish to %q", s)
		}
		return nil
	}
	forSomeGroup := func(item string) bool {
		_, group, ok := strings.Cut(item, " ")
		return ok && r.MaySubscribe(s, strings.TrimSpace(group))
	}
	switch {
	case r.MaySubscribe(s, ""):
	case !slices.ContainsFunc(r.Subscribe.Allow, forSomeGroup):
		return fmt.Errorf("the hub does not permit this edge to subscribe to %q", s)
	case l.Broadcast != "":
		return fmt.Errorf("the hub permits this edge only a queue group on %q, and a broadcast needs the right without one", s)
	}
	return nil
}

// ReadSubject returns the subject that an edge's JWT must allow it to publish to, in order to
// import stream. filter is a subject of the stream, or "" for the whole stream.
func ReadSubject(stream, filter string) string {
	s := "$JS.API.CONSUMER.CREATE." + stream + ".import"
	if filter != "" {
		s += "." + filter
	}
	return s
}

// MayRead reports whether the edge may import the messages of stream that match filter. filter is
// a valid subject of the stream, as [Import.Subject] returns it, or "" for the whole stream.
func (r *Rights) MayRead(stream, filter string) bool {
	for _, i := range r.Read {
		if i.Stream == stream && (i.Filter == "" || filter != "" && subject.Subset(filter, i.Subject())) {
			return true
		}
	}
	if !r.ReadByPublish || !ValidStream(stream) {
		return false
	}
	// Refuse the import if any of its subjects is denied, because an import cannot skip single
	// subjects.
	s, all := ReadSubject(stream, filter), ReadSubject(stream, filter)
	if filter == "" {
		all = ReadSubject(stream, ">")
	}
	return r.Publish.covers(s, "", true) && !guard.Overlaps(r.Publish.Deny, all, "")
}

// For returns the rights with their placeholders expanded for the edge with that name. If an item
// cannot be expanded, as with {n} for a name without a number, it fails closed: an allow item
// permits nothing, and a deny item denies everything.
func (r *Rights) For(name string) *Rights {
	expand := func(items []string, fallback ...string) (out []string) {
		for _, item := range items {
			if s, err := Expand(item, name); err == nil {
				out = append(out, s)
			} else {
				out = append(out, fallback...)
			}
		}
		return out
	}
	out := &Rights{Publish: r.Publish, Subscribe: r.Subscribe, ReadByPublish: r.ReadByPublish, Manage: r.Manage}
	for _, p := range []*Permission{&out.Publish, &out.Subscribe} {
		p.Allow, p.Deny = expand(p.Allow), expand(p.Deny, ">")
	}
	for _, item := range r.Subscribe.Allow {
		if s, _, _ := strings.Cut(item, " "); HasPlaceholder(s) {
			out.Named = append(out.Named, expand([]string{s})...)
		}
	}
	for _, i := range r.Read {
		if both := expand([]string{i.Stream, i.Filter}); len(both) == 2 {
			out.Read = append(out.Read, Import{Stream: both[0], Filter: both[1]})
		}
	}
	return out
}

// Validate checks rights that an operator wrote. They may have placeholders.
func (r *Rights) Validate() error {
	sample := r.For("edge-1")
	for _, s := range slices.Concat(sample.Publish.Allow, sample.Publish.Deny) {
		if err := checkSubject(s); err != nil {
			return fmt.Errorf("publish: %w", err)
		}
	}
	for _, item := range slices.Concat(sample.Subscribe.Allow, sample.Subscribe.Deny) {
		s, group, hasGroup := strings.Cut(item, " ")
		err := checkSubject(s)
		if err == nil && hasGroup {
			err = checkSubject(strings.TrimSpace(group))
		}
		if err != nil {
			return fmt.Errorf("subscribe: %w", err)
		}
	}
	for _, i := range sample.Read {
		if err := i.Validate(); err != nil {
			return fmt.Errorf("read: %w", err)
		}
	}
	return nil
}
