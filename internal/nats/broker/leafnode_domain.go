package broker

import (
	"slices"
	"strings"

	"petiole/internal/base/subject"
)

// BehindLeafNode is [Account.LeafNodeServes] for the leaf nodes of all servers. In a cluster, an edge's domain has a
// leader subscription instead of a plain one.
func (a *Account) BehindLeafNode(prefix string) bool {
	var r subject.Result[destination]
	a.index.Match(prefix+"INFO", &r)
	return a.LeafNodeServes(prefix) || slices.ContainsFunc(r.Plain, func(d destination) bool {
		s, ok := d.(*PeerSubscription)
		return ok && strings.HasPrefix(s.subject, prefix)
	})
}

// LeafNodeServes reports whether a [LeafNode] takes the requests to a JetStream domain. prefix is
// "$JS.DOMAIN.API.".
func (a *Account) LeafNodeServes(prefix string) bool {
	if a.Leafnodes() == 0 {
		return false
	}
	var r subject.Result[destination]
	a.index.Match(prefix+"INFO", &r)
	return slices.ContainsFunc(r.Plain, func(d destination) bool {
		s, ok := d.(*LeafSubscription)
		return ok && s.leaf.traits.receiver == KindLeafNode && strings.HasPrefix(s.subject, prefix) // a wider subscription is a monitor's
	})
}
