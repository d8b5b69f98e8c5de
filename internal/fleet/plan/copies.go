package plan

import (
	"cmp"
	"fmt"
	"slices"

	"petiole/internal/base/subject"
)

// A server passes messages on under other subjects: by mappings, imports between accounts, and the transforms,
// sources and republishing of streams. The message then no longer shows that it is denied. So the edge follows
// the denied subjects through its configuration, and treats the subjects at which they arrive like them.

// Place is a stream, or without Stream the subscribers of an account.
type Place struct {
	Account, Stream string
	Unmapped        bool // the account's mappings, or the stream's transform, have yet to apply
}

// Step is one way in which a server passes messages on.
type Step struct {
	From, Into Place
	Source     string // the subjects that take the step
	// Image returns a pattern that covers what a pattern within Source becomes, or "" for nothing.
	// It is nil if the messages keep their subjects.
	Image func(pattern string) string
	Cause string // names a step that has an Image, such as `the mapping "hr.>"`
	// Shows is set if the message names its former subject in a header. Checks is set if Into refuses
	// the messages that name a denied subject there.
	Shows, Checks bool
}

// Alias is a pattern on which denied messages may arrive.
type Alias struct {
	Subject string
	Denied  string // the item of `link { deny }`
	Cause   string // of the first step that has changed the subject; empty if none has
	Ended   bool   // the cause is gone, and only stored copies remain

	glob  bool
	shown bool // each message names the denied subject in a header, and is checked by that
}

func (a Alias) String() string {
	if a.Ended {
		return fmt.Sprintf("%s may have left messages of the denied %.256q on %.256q", a.Cause, a.Denied, a.Subject)
	}
	return fmt.Sprintf("%s can bring messages of the denied %.256q to %.256q", a.Cause, a.Denied, a.Subject)
}

// within returns the parts of the alias that pattern matches.
func (a Alias) within(pattern string) (parts []string) {
	for _, s := range readings(a.Subject, pattern) {
		if subject.Overlaps(s, pattern) {
			parts = append(parts, subject.Intersect(s, pattern))
		}
	}
	return parts
}

func overlapsAlias[S subject.Chars](a Alias, pattern S) bool {
	if a.glob {
		return len(a.within(string(pattern))) > 0
	}
	return subject.Overlaps(a.Subject, pattern)
}

// Copies says where an edge's own server takes denied messages, and which subjects it turns into denied ones.
// It is immutable. A nil Copies has none.
type Copies struct {
	own      Local // has only Deny
	link     Place
	steps    map[Place][]Step // by From
	aliases  map[Place][]Alias
	deposits []Deposit

	published, stored []Alias  // those of the link's account that no header reveals, and those of all streams
	inlets            []string // the subjects of the link's account of which some lead to denied ones
}

// FindCopies follows the denied subjects through the steps. account is the link's, and earlier has the
// deposits that may still have messages. It returns nil if there is no alias, and no step leads to a denied subject.
func FindCopies(deny []string, account string, steps []Step, earlier ...Deposit) *Copies {
	c := &Copies{own: Local{Deny: deny}, link: Place{Account: account}, steps: map[Place][]Step{}}
	for _, s := range steps {
		c.steps[s.From] = append(c.steps[s.From], s)
	}
	w, enters := c.newWalk(), false
	for _, s := range steps {
		var image string
		if s.Image != nil {
			image = s.Image(s.Source)
		}
		for _, d := range deny {
			denied := Alias{Subject: d, Denied: d}
			if s.From.Stream == "" {
				w.add(s.From, denied, 0)
			}
			if image == "" {
				continue
			}
			for _, part := range denied.within(image) {
				enters = true
				w.add(s.Into, Alias{Subject: part, Denied: d}, 0)
			}
		}
	}
	c.finish(w, earlier, steps)
	if len(c.aliases) == 0 && !enters {
		return nil
	}
	for place, list := range c.aliases {
		if place.Stream != "" && !place.Unmapped {
			c.stored = append(c.stored, list...)
		}
	}
	c.published = slices.DeleteFunc(slices.Clone(c.aliases[c.link]), func(a Alias) bool { return a.shown })
	for _, s := range c.steps[c.link] {
		if enters && c.reachesDenied(s.Source, []Step{s}) {
			c.inlets = append(c.inlets, s.Source)
		}
	}
	return c
}

// Arriving returns the aliases among the subjects of the link's account.
func (c *Copies) Arriving() []Alias {
	if c == nil {
		return nil
	}
	return c.aliases[c.link]
}

// Published reports whether a message that is published on subj in the link's account may be a denied one,
// although it does not say so.
func (c *Copies) Published(subj []byte) bool { return c != nil && anyAlias(c.published, subj) }

// Stored reports whether a stream may have a denied message under subj.
func (c *Copies) Stored(subj []byte) bool { return c != nil && anyAlias(c.stored, subj) }

func anyAlias(list []Alias, subj []byte) bool {
	return len(subj) > 0 && slices.ContainsFunc(list, func(a Alias) bool { return overlapsAlias(a, subj) })
}

// InStream returns an alias of a stream that overlaps one of the patterns.
func (c *Copies) InStream(account, stream string, patterns []string) (_ Alias, ok bool) {
	if c == nil {
		return Alias{}, false
	}
	for _, a := range c.aliases[Place{Account: account, Stream: stream}] {
		if slices.ContainsFunc(patterns, a.Overlaps) {
			return a, true
		}
	}
	return Alias{}, false
}

// Overlaps reports whether the alias has a subject of pattern.
func (a Alias) Overlaps(pattern string) bool { return overlapsAlias(a, pattern) }

// LeadsToDenied reports whether a message on subj, after the mappings of the link's account, goes on to
// a denied subject.
func (c *Copies) LeadsToDenied(subj []byte) bool {
	return c != nil && slices.ContainsFunc(c.inlets, func(p string) bool { return subject.Matches(p, subj) }) &&
		c.reachesDenied(string(subj), c.steps[c.link])
}

// reachesDenied follows pattern from one of the first steps.
func (c *Copies) reachesDenied(pattern string, first []Step) bool {
	w := c.newWalk()
	w.take(first, Alias{Subject: pattern}, 0)
	w.run()
	return slices.ContainsFunc(w.renamed(), func(v visit) bool { return c.own.denies(v.alias.Subject, subject.Overlaps) != "" })
}

// exactSteps is the length of a path after which a step counts with all its subjects. That ends the walk
// where steps form a circle.
const exactSteps = 12

// walk is a breadth-first search along the steps.
type walk struct {
	steps map[Place][]Step
	seen  map[visit]bool // without depth and Ended
	queue []visit
	taken int // the visits of queue whose steps have been taken
}

type visit struct {
	place Place
	alias Alias
	depth int
}

// maxExactVisits has the same effect as exactSteps, for circles that branch.
const maxExactVisits = 1 << 16

func (c *Copies) newWalk() *walk { return &walk{steps: c.steps, seen: map[visit]bool{}} }

func (w *walk) add(place Place, a Alias, depth int) {
	a.glob = IsGlob(a.Subject)
	key := visit{place: place, alias: a}
	key.alias.Ended = false
	if !w.seen[key] {
		w.seen[key] = true
		w.queue = append(w.queue, visit{place, a, depth})
	}
}

// take passes a through those of the steps that match it.
func (w *walk) take(steps []Step, a Alias, depth int) {
	for _, s := range steps {
		if a.shown && s.Checks || !overlapsAlias(a, s.Source) {
			continue
		}
		for _, part := range a.within(s.Source) {
			next := Alias{Subject: part, Denied: a.Denied, Cause: a.Cause, Ended: a.Ended, shown: a.shown && s.Into.Stream == ""}
			if s.Image != nil {
				if depth >= exactSteps || len(w.seen) >= maxExactVisits {
					part = s.Source
				}
				next.Subject = s.Image(part)
			}
			if next.Subject != part {
				next.Cause, next.shown = cmp.Or(a.Cause, s.Cause), next.shown || s.Shows && a.Cause == ""
			}
			if next.Subject != "" {
				w.add(s.Into, next, depth+1)
			}
		}
	}
}

// run takes steps until nothing new arrives.
func (w *walk) run() {
	for ; w.taken < len(w.queue); w.taken++ {
		v := w.queue[w.taken]
		w.take(w.steps[v.place], v.alias, v.depth)
	}
}

// renamed ends the walk, and returns what has arrived under another subject.
func (w *walk) renamed() []visit {
	return slices.DeleteFunc(w.queue, func(v visit) bool { return v.alias.Cause == "" })
}
