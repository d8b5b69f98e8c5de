package broker

import (
	"math/rand/v2"
	"slices"
	"strings"

	"petiole/internal/base/subject"
)

// This file chooses the member of a queue group that gets a message.

// leafGroup is prepended to a queue group's name, in the subject index and on routes, to hold the
// group's members at leaves. They thus form a separate group, which gets a message only if no
// client of this cluster does. No client can use such a name.
const leafGroup = "\n"

// spareGroup is like leafGroup, for the members of [Leaf.SubscribeSpare]. It begins with leafGroup.
const spareGroup = leafGroup + leafGroup

// QueueName removes internal prefixes from the queue group in an [InterestChange], and returns the
// name that clients use. It returns "" for the groups of [Account.SubscribeLeader] and
// [Leaf.SubscribeStandIn].
func QueueName(group string) string {
	group = bareGroup(group)
	if IsLeaderGroup(group) || isStandIn(group) {
		return ""
	}
	return group
}

// bareGroup returns a group's name without spareGroup, leafGroup or remoteGroup.
func bareGroup(group string) string {
	if name, spare := strings.CutPrefix(group, spareGroup); spare {
		return name
	}
	if group != "" && (group[:1] == leafGroup || group[:1] == remoteGroup) {
		return group[1:]
	}
	return group
}

// findGroup returns the group of e whose name is prefix followed by name, or nil.
func findGroup(e *subject.Entry[destination], prefix, name string) *subject.Group[destination] {
	for i := range e.Queues {
		if g := &e.Queues[i]; strings.HasPrefix(g.Name, prefix) && g.Name[len(prefix):] == name {
			return g
		}
	}
	return nil
}

// deliverGroup gives the message to one member of a queue group. It prefers members that are
// clients of this cluster, then members at its leaves, then members in other clusters. These three
// sets of members are separate groups in the lookup result e, and deliverGroup is called once for
// each. Only the call for the most preferred set that exists delivers. If that set refuses the
// message, the same call tries the others.
func (p *Publisher) deliverGroup(e *subject.Entry[destination], to []byte, g *subject.Group[destination]) bool {
	if (p.leaves != nil || p.outer != nil) && p.skipsGroup(bareGroup(g.Name)) {
		return false
	}
	switch g.Name[:1] {
	case remoteGroup:
		return !hasGroup(e, g.Name[1:]) && p.endGroup(g.Name, p.deliverRemote(e, g.Name[1:]))
	case leafGroup:
		if name, spare := strings.CutPrefix(g.Name, spareGroup); spare {
			return !hasGroup(e, name) && findGroup(e, remoteGroup, name) == nil && p.endGroup(g.Name, p.deliverMember(g))
		}
		return findGroup(e, "", g.Name[1:]) == nil && p.endGroup(g.Name, p.deliverBeyondClients(e, to, g.Name[1:]))
	}
	if isStandby(g.Members[0]) && p.deliverPastStandby(e, g) {
		return p.endGroup(g.Name, true)
	}
	taken := p.endGroup(g.Name, p.deliverMember(g) || p.deliverAgain(e, to, g.Name) || p.deliverBeyondClients(e, to, g.Name))
	if !taken {
		p.noteUnserved(g)
	}
	return taken
}

// noteUnserved is called when no member of g has taken the message. It records whether the hub has chosen
// the group for a client that may not read the message, and so has passed over the members elsewhere. The hub does
// not learn permissions that are too long for [guard.Access.ShortKey].
func (p *Publisher) noteUnserved(g *subject.Group[destination]) {
	r := p.first().leaves
	if !p.chosenByLeaf(g.Name) || !r.from.traits.toHub || len(p.shownTo()) > 0 {
		return
	}
	r.groupDenied = r.groupDenied || slices.ContainsFunc(g.Members, func(d destination) bool {
		s, ok := d.(*clientSub)
		return ok && s.filter.Load() && s.c.perms.Load().withholds(p, s.queue)
	})
}

// deliverPastStandby gives the message to a connected member at a leaf, if all members of g are away.
func (p *Publisher) deliverPastStandby(e *subject.Entry[destination], g *subject.Group[destination]) bool {
	leaves := findGroup(e, leafGroup, g.Name)
	if leaves == nil || slices.ContainsFunc(g.Members, func(d destination) bool { return !isStandby(d) }) {
		return false
	}
	return p.offerAll(len(leaves.Members), func(i int) bool { return !isStandby(leaves.Members[i]) && p.give(leaves.Members[i]) })
}

// deliverBeyondClients gives the message to a member of the named group at a leaf, or else in another
// cluster, or else to a spare.
func (p *Publisher) deliverBeyondClients(e *subject.Entry[destination], to []byte, name string) bool {
	g := findGroup(e, leafGroup, name)
	if g != nil && (p.deliverMember(g) || p.deliverAgain(e, to, g.Name)) || p.deliverRemote(e, name) {
		return true
	}
	g = findGroup(e, spareGroup, name)
	return g != nil && p.deliverMember(g)
}

// skipsGroup reports whether the named queue group must not get the message, because the leaf that
// published it did not list that group, or has served it. Other nodes deliver only to the groups that this node lists
// when it forwards the message, so they skip the group too.
func (p *Publisher) skipsGroup(name string) bool {
	if IsLeaderGroup(name) {
		return p.skipsStreams()
	}
	r := p.leaves
	if first := p.first().leaves; p.src.via == viaStreamImport && first != nil && first.from != nil && (!p.src.renamed || first.from.traits.knowsRenamedGroups) {
		r = first
	}
	return r != nil && (r.limited && !slices.Contains(r.groups, name) || slices.Contains(r.served, name)) && !isStandIn(name)
}

// deliverMember gives the message to one member of g, a queue group whose members are in this
// cluster.
func (p *Publisher) deliverMember(g *subject.Group[destination]) bool {
	switch {
	case IsLeaderGroup(g.Name):
		return p.deliverLeader(g.Members)
	case p.src.trace != nil:
		return p.deliverOneTraced(g.Members)
	case g.Name[:1] == leafGroup && len(g.Members) > 1 && p.acc.extraMembers.Load() > 0 && p.deliverWeighted(g.Members):
		return true
	}
	return p.deliverOne(g.Members)
}

// give delivers the current message to d, and records that in the trace if the message is traced.
func (p *Publisher) give(d destination) bool {
	if p.src.trace != nil {
		return p.deliverTraced(d, true)
	}
	return d.deliver(p)
}

// deliverOne delivers the message to a random member, and prefers members with short queues. It
// reports whether a member took the message. A member that is leaving refuses it, so the message is
// not lost.
func (p *Publisher) deliverOne(members []destination) bool {
	if len(members) == 1 {
		return members[0].deliver(p)
	}
	p.skipSlow = true
	taken := members[rand.Uint32N(uint32(len(members)))].deliver(p)
	p.skipSlow = false
	return taken || p.offerAll(len(members), func(i int) bool { return !isStandby(members[i]) && members[i].deliver(p) }) ||
		slices.ContainsFunc(members, func(d destination) bool { return isStandby(d) && setTerm(d) != setAbsentTerm && d.deliver(p) }) ||
		slices.ContainsFunc(members, func(d destination) bool { return setTerm(d) == setAbsentTerm && d.deliver(p) }) // it only counts the drop
}

// offerAll offers the message to the n members of a queue group until one takes it. The first round
// skips members with a long queue, and the second tries all. The order is random, so the load of a
// member that refuses spreads evenly over the others.
func (p *Publisher) offerAll(n int, offer func(i int) bool) bool {
	if len(p.order) != n {
		p.order = p.order[:0]
		for i := range n {
			p.order = append(p.order, i)
		}
	}
	for _, p.skipSlow = range [...]bool{true, false} {
		for i := range n { // shuffle one step at a time; the order left by the previous call does not matter
			k := i + rand.IntN(n-i)
			p.order[i], p.order[k] = p.order[k], p.order[i]
			if offer(p.order[i]) {
				p.skipSlow = false
				return true
			}
		}
	}
	return false
}

// maxSuccessors limits how often deliverAgain looks up a queue group whose members keep leaving.
const maxSuccessors = 16

// deliverAgain looks a queue group up again and retries, after all its members in the lookup result
// e refused the message. New members may have replaced them since that lookup, for example while a
// slow handler processed the same message.
func (p *Publisher) deliverAgain(e *subject.Entry[destination], to []byte, name string) bool {
	for range maxSuccessors {
		e = p.cache.Renew(to, e)
		if e == nil {
			return false
		}
		for i := range e.Queues {
			if e.Queues[i].Name == name && p.deliverMember(&e.Queues[i]) {
				return true
			}
		}
	}
	return false
}
