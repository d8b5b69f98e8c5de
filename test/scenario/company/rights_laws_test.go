package company

import (
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
)

func (r *rights) check() error {
	if err := r.checkSafe(); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.notes {
		for _, got := range n.receipts {
			if why := r.forbids(n, got); why != "" {
				return leaked("%v has got %v on %s at %s, although %s", got.by, n, got.subject, got.when.Format("15:04:05.000"), why)
			}
		}
	}
	for _, n := range r.notes {
		if n.by == nil {
			continue
		}
		if err := r.checkArrival(n); err != nil {
			return err
		}
	}
	return nil
}

// original returns the subject to which permissions apply: X of _PR_.ID.TAG.X (docs/reference/link.md, "Who gets
// a live message").
func original(s string) string {
	for strings.HasPrefix(s, "_PR_.") && strings.Count(s, ".") >= 3 {
		s = strings.SplitN(s, ".", 4)[3]
	}
	if i := strings.Index(s, "._INBOX."); strings.HasPrefix(s, "_GR_.") && i > 0 {
		return s[i+1:]
	}
	if i := strings.Index(s, "._GUEST."); strings.HasPrefix(s, "_GR_.") && i > 0 {
		return s[i+1:]
	}
	return s
}

func permits(allow, deny []string, s string) bool {
	matches := func(pattern string) bool { return subject.Matches(pattern, original(s)) }
	return (len(allow) == 0 || slices.ContainsFunc(allow, matches)) && !slices.ContainsFunc(deny, matches)
}

func (g *role) mayReceive(s string) bool { return permits(g.subAllow, g.subDeny, s) }

func (g *role) mayPublish(n *note) bool {
	return g.responses && n.invited || (!g.responses || len(g.pubAllow) > 0) && permits(g.pubAllow, g.pubDeny, n.subject)
}

// forbids returns why a receipt must not exist, or "".
func (r *rights) forbids(n *note, got receipt) string {
	to := got.by
	if to.user == guestUser && !r.roles[to.at].ever(n.made, got.when, atOnce, func(g *role) bool { return g.mayReceive(got.subject) }) {
		return "it may not subscribe to that"
	}
	if n.by == nil { // a stored file, or another activity's message
		// A delivery shows the message's own subject. This one was on its way to an inbox beyond a link.
		if to.user == guestUser && to.pattern == "_PR_.>" && !strings.HasPrefix(got.subject, "_PR_.") &&
			!r.roles[to.at].ever(n.made, got.when, atOnce, func(g *role) bool { return g.mayReceive("_INBOX.x") }) {
			return "it may not subscribe to the inbox that this was for"
		}
		if to.user == strangerUser && !strings.HasPrefix(got.subject, "open.") {
			return "it is in another account"
		}
		return ""
	}
	if n.by.user == guestUser && !r.roles[n.from].ever(n.made, got.when, atOnce, func(g *role) bool { return g.mayPublish(n) }) {
		return "its client may not publish that"
	}
	if n.answers != nil {
		return r.forbidsAnswer(n, got)
	}
	switch {
	case n.by.user == strangerUser && to.user == strangerUser && r.sameSide(n.from, to.at):
		return ""
	case n.by.user == strangerUser && !r.imports(n, n.from, got.when, "service"), to.user == strangerUser && !r.imports(n, to.at, got.when, "stream"):
		return "no import leads there"
	case n.from == to.at:
	case n.from.isShop && !r.mayCross(n, barrier{n.from, "publish"}, got.when), to.at.isShop && !r.mayCross(n, barrier{to.at, "subscribe"}, got.when):
		return "a link may not carry it"
	}
	return ""
}

// forbidsAnswer permits a reply subject to lead only to its request's client, and only in its account.
func (r *rights) forbidsAnswer(n *note, got receipt) string {
	to, request := got.by, n.answers
	switch stranger := n.by.user == strangerUser; {
	case n.forged && !r.sameSide(n.from, to.at), n.forged && got.subject != n.subject:
		return "the reply subject is not valid there"
	case stranger != (to.user == strangerUser) && stranger == (request.by.user == strangerUser):
		return "it is in another account"
	case stranger && to.user != strangerUser:
		return "the main account imports nothing"
	case n.from != to.at && (n.from.isShop && r.paths.lockedOut(n.from, n.made, got.when) || to.at.isShop && r.paths.lockedOut(to.at, n.made, got.when)):
		return "the shop is revoked"
	}
	return ""
}

func (r *rights) sameSide(a, b *machine) bool { return a == b || !a.isShop && !b.isShop }

// imports reports whether the other account may have imported n on the side of a machine.
func (r *rights) imports(n *note, at *machine, until time.Time, what string) bool {
	return n.subject == "open.x" && slices.ContainsFunc(r.c.machines(), func(m *machine) bool {
		return r.sameSide(m, at) && r.shared[m].ever(n.made, until, atOnce, func(s string) bool { return s == what })
	})
}

// barrierOf returns what can keep n from a link in the direction of b, and its lag. It returns nil if nothing can.
func (r *rights) barrierOf(n *note, b barrier) (*setting[bool], lag) {
	switch n.subject {
	case "hr.x":
		return r.barred[barrier{b.shop, "deny"}], atOnce
	case "memo.x":
		return r.barred[b], r.paths.atHub
	}
	return nil, nil
}

func (r *rights) mayCross(n *note, b barrier, until time.Time) bool {
	s, inForce := r.barrierOf(n, b)
	return (s == nil || !s.always(n.made, until, inForce, isOn)) && !r.paths.lockedOut(b.shop, n.made, until)
}

// crosses reports whether nothing has stood between n and a machine.
func (r *rights) crosses(n *note, to *machine) bool {
	due := r.paths.arrival(n.made)
	for _, b := range []barrier{{n.from, "publish"}, {to, "subscribe"}} {
		if s, _ := r.barrierOf(n, b); n.from != to && s != nil && s.ever(n.made, due, r.paths.reaching(b.shop), isOn) {
			return false
		}
	}
	return r.paths.calm(n.made, due, n.from, to)
}

// sent reports whether n has surely entered the main account.
func (r *rights) sent(n *note) bool {
	switch n.by.user {
	case guestUser:
		return r.roles[n.from].always(n.made, n.made, atOnce, func(g *role) bool { return g.mayPublish(n) && !g.responses })
	case strangerUser:
		return n.subject == "open.x" && r.alwaysImports(n, n.from, "service")
	}
	return true
}

func (r *rights) alwaysImports(n *note, at *machine, what string) bool {
	return !slices.ContainsFunc(r.c.machines(), func(m *machine) bool {
		return r.sameSide(m, at) && !r.shared[m].always(n.made.Add(-transit), r.paths.arrival(n.made), atOnce, func(s string) bool { return s == what })
	})
}

// listens reports whether e has surely had a subscription that may get n.
func (r *rights) listens(e *ear, n *note) bool {
	due := r.paths.arrival(n.made)
	if e.pattern == "" || !subject.Matches(e.pattern, n.subject) || !e.covers(n.made.Add(-transit), due) {
		return false
	}
	switch e.user {
	case guestUser: // a reload ends a forbidden subscription (docs/reference/operating.md, "Reload")
		return r.roles[e.at].always(e.from, due, atOnce, func(g *role) bool {
			covers := func(pattern string) bool { return subject.Subset(e.pattern, pattern) }
			return (len(g.subAllow) == 0 || slices.ContainsFunc(g.subAllow, covers)) && g.mayReceive(n.subject)
		})
	case strangerUser:
		return n.subject == "open.x" && n.by.user != strangerUser && r.alwaysImports(n, e.at, "stream")
	}
	return true
}

// checkArrival demands that the rights of others cost no client what it may get, and that it gets that once.
func (r *rights) checkArrival(n *note) error {
	group := func(e *ear) bool { return e.group != "" && e.user != strangerUser }
	for i, got := range n.receipts {
		for _, earlier := range n.receipts[:i] {
			if earlier.by == got.by || group(earlier.by) && group(got.by) && n.answers == nil {
				return doubled("%v has reached %v and %v", n, earlier.by, got.by)
			}
		}
	}
	if !r.sent(n) || !n.by.until.After(n.made) {
		return nil
	}
	has := func(test func(*ear) bool) bool {
		return slices.ContainsFunc(n.receipts, func(got receipt) bool { return test(got.by) })
	}
	due := r.paths.arrival(n.made)
	if q := n.answers; q != nil {
		if n.invited && n.by.user == appUser && q.by.covers(q.made, due) && r.paths.calm(q.made, due, n.from, q.from) && !n.served() &&
			(q.by.user == appUser || q.by.user == strangerUser && r.alwaysImports(n, q.from, "service") && r.alwaysImports(q, q.from, "service")) {
			return vanished("%v, the answer to %v, has not arrived", n, q)
		}
		return nil
	}
	// Across a link, an importing account's group "is one with the exporting account's" (test/interop/differences.md).
	member := func(e *ear) bool {
		return group(e) || e.group != "" && !r.sameSide(e.at, n.from) && r.imports(n, e.at, due, "stream")
	}
	for _, e := range r.ears {
		if e.group != "" && !group(e) || has(func(o *ear) bool { return o == e || group(e) && member(o) }) || !r.listens(e, n) || !r.crosses(n, e.at) {
			continue
		}
		if !group(e) || !slices.ContainsFunc(r.ears, func(o *ear) bool { return member(o) && r.mayHaveLost(o, n) }) {
			return vanished("%v has not reached %v", n, e)
		}
	}
	return nil
}

// served reports whether the answer n has reached the request's client. An imported service passes only
// the first answer (docs/reference/configuration.md, "Accounts").
func (n *note) served() bool {
	q := n.answers
	arrived := func(answer *note) bool {
		return slices.ContainsFunc(answer.receipts, func(got receipt) bool { return got.by == q.by })
	}
	return arrived(n) || q.by.user == strangerUser && slices.ContainsFunc(q.responses, arrived)
}

// mayHaveLost reports whether a group's member may have been chosen for n just as it left, or lost its right.
func (r *rights) mayHaveLost(e *ear, n *note) bool {
	from, due := n.made.Add(-handover), r.paths.arrival(n.made)
	if !subject.Matches(e.pattern, n.subject) || e.from.After(due) {
		return false
	}

	changes := e.user == guestUser && slices.ContainsFunc(r.roles[e.at].changes, func(c change[*role]) bool { return c.done.After(from) && !c.asked.After(due) })
	return changes || e.until.After(from) && e.until.Before(due) || !r.crosses(n, e.at)
}
