package meta

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/jetstream/api"
)

func (v View) online(node string) bool { return slices.Contains(v.Online, node) }

// majority reports whether more than half of the given nodes are online.
func (v View) majority(nodes []string) bool {
	up := 0
	for _, name := range nodes {
		if v.online(name) {
			up++
		}
	}
	return up > len(nodes)/2
}

// excludeTag is the server tag that keeps all new replicas off a node.
const excludeTag = "!jetstream"

// Mismatch returns the reason why a node does not satisfy the placement tags, or "". A tag that
// begins with "!" means that the node must not have that tag. Case does not matter.
func (n *Node) Mismatch(tags []string) string {
	for _, tag := range tags {
		switch name, negated := strings.CutPrefix(tag, "!"); {
		case negated && n.has(name):
			return fmt.Sprintf("tags excluded ['%s']", name)
		case !negated && !n.has(name):
			return fmt.Sprintf("tags not matched ['%s']", name)
		}
	}
	return ""
}

func (n *Node) has(tag string) bool {
	return slices.ContainsFunc(n.Tags, func(t string) bool { return strings.EqualFold(t, tag) })
}

// withPrefix returns the first tag that has the prefix, in lower case, or "".
func withPrefix(tags []string, prefix string) string {
	for _, tag := range tags {
		tag = strings.ToLower(tag)
		if strings.HasPrefix(tag, strings.ToLower(prefix)) {
			return tag
		}
	}
	return ""
}

// placement chooses the nodes of one stream.
type placement struct {
	*State
	View
	config *api.StreamConfig
	// old is the stream's current entry, or nil for a new stream. Only a new stream may get
	// replicas on offline nodes, because an existing Raft group would have to wait for them to
	// catch up.
	old   *Stream
	near  string // the node to prefer when several are equally suitable for a replica
	avoid string
}

// mover returns a placement for choosing other nodes for an existing stream whose configuration
// stays the same.
func (s *State) mover(v View, st *Stream) *placement {
	return &placement{State: s, View: v, config: &st.Config, old: st}
}

func (p *placement) rule() api.Placement { return *cmp.Or(p.config.Placement, &api.Placement{}) }

func (p *placement) accepts(node string) bool { return p.Node(node).Accepts() }

// objection returns the reason why a node cannot be added to the nodes already chosen for the
// stream, or "". A draining node is accepted only as a last resort, for the followers of a new
// stream.
func (p *placement) objection(n *Node, chosen []string) string {
	switch why := n.Mismatch(p.rule().Tags); {
	case why != "":
		return why
	case n.has(excludeTag):
		return "exclude tag set"
	case n.Leaving, n.Name == p.avoid, n.Draining && (p.old != nil || len(chosen) == 0):
		return "peer draining"
	case p.old != nil && !p.online(n.Name):
		return "peer offline"
	case !p.fits(n, p.config, p.old):
		return "insufficient storage"
	case p.exceedsAssets(n, p.config, p.old):
		return tooManyAssets
	case !p.unique(n, chosen):
		return "server tag not unique"
	}
	return ""
}

// unique reports whether a node's tag with the prefix View.UniqueTag differs from the corresponding
// tags of the nodes already chosen. It always returns true if the stream's placement itself asks
// for a tag with that prefix.
func (p *placement) unique(n *Node, chosen []string) bool {
	if p.UniqueTag == "" || withPrefix(p.rule().Tags, p.UniqueTag) != "" {
		return true
	}
	own := withPrefix(n.Tags, p.UniqueTag)
	return own != "" && !slices.ContainsFunc(chosen, func(name string) bool {
		o := p.Node(name)
		return o != nil && withPrefix(o.Tags, p.UniqueTag) == own
	})
}

// favor compares two node names for sorting. A name for which the function holds returns true sorts
// first.
func favor(a, b string, holds func(string) bool) int {
	switch x, y := holds(a), holds(b); {
	case x == y:
		return 0
	case x:
		return -1
	}
	return 1
}

func is(name string) func(string) bool { return func(n string) bool { return n == name } }

// fill appends suitable nodes to the list chosen, the best first, until the list has n nodes or no
// suitable node is left.
func (p *placement) fill(chosen []string, n int) []string {
	if len(chosen) >= n {
		return chosen
	}
	holds := func(name string) bool { return p.old != nil && p.old.On(name) != nil }
	nodes := slices.SortedStableFunc(slices.Values(p.Nodes), func(x, y *Node) int {
		a, b := x.Name, y.Name
		return cmp.Or(favor(a, b, p.online), favor(a, b, p.accepts), favor(a, b, is(p.rule().Preferred)), favor(a, b, holds),
			p.loads.Get(a).streams-p.loads.Get(b).streams, favor(a, b, is(p.near)))
	})
	for _, node := range nodes {
		if len(chosen) < n && !slices.Contains(chosen, node.Name) && p.objection(node, chosen) == "" {
			chosen = append(slices.Clip(chosen), node.Name)
		}
	}
	return chosen
}

// complete appends nodes to the list chosen until it has as many as the stream has replicas. If
// that is impossible, it returns an error with the reasons.
func (p *placement) complete(chosen []string) ([]string, *api.Error) {
	if name := p.rule().Preferred; name != "" && p.Node(name) == nil {
		return nil, NoPeers(fmt.Sprintf("preferred server %q is not a member", name))
	}
	chosen = p.fill(chosen, p.config.Replicas)
	if len(chosen) == p.config.Replicas {
		if !p.majority(chosen) {
			return nil, NoPeers("peer offline")
		}
		return chosen, nil
	}
	var reasons []string
	for _, n := range p.Nodes {
		if !slices.Contains(chosen, n.Name) {
			reasons = append(reasons, p.objection(n, chosen))
		}
	}
	slices.Sort(reasons)
	return nil, NoPeers(slices.Compact(reasons)...)
}

// NoPeers returns the error of a placement that failed.
func NoPeers(reasons ...string) *api.Error {
	return api.ErrClusterNoPeers.With("err", strings.Join(append([]string{"no suitable peers for placement"}, reasons...), ", "))
}

// retain returns the nodes to start from when a stream is placed again: its preferred node, and
// those of its present nodes that still suit its configuration.
func (p *placement) retain(present []string) (kept []string) {
	rule := p.rule()
	if n := p.Node(rule.Preferred); n != nil && p.objection(n, nil) == "" {
		kept = append(kept, n.Name)
		present = except(present, n.Name)
	}
	for _, name := range slices.SortedStableFunc(slices.Values(present), func(a, b string) int {
		return cmp.Or(favor(a, b, p.online), favor(a, b, p.accepts), favor(a, b, is(p.near)))
	}) {
		if n := p.Node(name); len(kept) < p.config.Replicas && n != nil && n.Mismatch(rule.Tags) == "" && p.unique(n, kept) {
			kept = append(kept, name)
		}
	}
	return kept
}

// leaderFirst sorts a new stream's nodes so that the intended leader comes first. It favors nodes
// that lead few streams, which spreads the leaderships.
func (p *placement) leaderFirst(nodes []string) []string {
	return slices.SortedStableFunc(slices.Values(nodes), func(a, b string) int {
		return cmp.Or(favor(a, b, p.online), favor(a, b, p.accepts), favor(a, b, is(p.rule().Preferred)),
			p.loads.Get(a).firsts-p.loads.Get(b).firsts, favor(a, b, is(p.near)))
	})
}
