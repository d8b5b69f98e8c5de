package node

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// warnOfStrandedStreams logs and returns a warning for each account that has streams, but that no
// client can reach. That happens to the global account when all users move into named ones.
func (n *Node) warnOfStrandedStreams() (warnings []string) {
	if n.Engine == nil {
		return nil
	}
	cfg := n.Config()
	seen := map[string]bool{cfg.SystemAccount: true}
	for _, s := range n.Engine.Streams() {
		account := s.Account()
		if seen[account] || strings.HasPrefix(s.Name(), "$") || api.IsFleetStream(s.Name()) { // the server's own streams need no client
			continue
		}
		seen[account] = true
		if !cfg.Reachable(account) {
			w := fmt.Sprintf("account %s has streams, such as %q, but no users: give it a user, %s", account, s.Name(), n.moveRemedy())
			if other := n.namesake(account); other != "" {
				w = fmt.Sprintf("account %s has no users, and its stream %q cannot move, because the link's account has one of that name: "+
					"to send its backlog, export its subjects again in account %[1]s, and then delete it", account, other)
			}
			n.Log.Warn("clients cannot reach some streams", "warning", w)
			warnings = append(warnings, w)
		}
	}
	slices.Sort(warnings)
	return warnings
}

// namesake returns an exported stream of the account whose name is taken in the account of the edge's link,
// or "". A change of `link { account }` leaves such capture streams behind.
func (n *Node) namesake(account string) string {
	linked := cmp.Or(n.Config().Link.Account, accounts.Global)
	if n.Config().Uplink == nil || account == linked {
		return ""
	}
	taken := map[string]bool{}
	streams := n.Engine.Streams()
	for _, s := range streams {
		if s.Account() == linked {
			taken[s.Name()] = true
		}
	}
	for _, s := range streams {
		if s.Account() == account && taken[s.Name()] && len(s.Holds()) > 0 {
			return s.Name()
		}
	}
	return ""
}

// moveRemedy ends the advice about streams in an account that is out of use. A node of a cluster refuses
// `storage move`.
func (n *Node) moveRemedy() string {
	if n.cluster != nil {
		return "and then back up or delete the streams that it should not keep"
	}
	return fmt.Sprintf("or see `%s storage move --help`", CommandName(n.program.Program))
}

// strandedEdges names, for each account of a hub, an edge whose exports cannot be read there. It also
// names an open invitation into the global account after all users have left that.
//
// An account needs no users if a sink, an importing edge or another cluster reads its streams.
func strandedEdges(cfg *config.Config, r *fleet.Report) (list health.List) {
	if r.Here != "" || cfg.Gateway != nil {
		return nil
	}
	edgesOf := map[string][]*fleet.Edge{}
	for i := range r.Edges {
		if e := &r.Edges[i]; e.Revoked.IsZero() && !e.Stranger {
			account := cmp.Or(e.Account, accounts.Global)
			edgesOf[account] = append(edgesOf[account], e)
		}
	}
	unread := func(account string) bool {
		return !cfg.Reachable(account) && !slices.ContainsFunc(cfg.Sinks, func(s config.Sink) bool { return cmp.Or(s.Account, accounts.Global) == account })
	}
	for _, account := range slices.Sorted(maps.Keys(edgesOf)) {
		if !unread(account) {
			continue
		}
		if edge, stream := unimported(edgesOf[account]); edge != "" {
			list.Add(health.AccountUnused.New("edge %s exports to stream %s of account %s, which has no users, so no client can read it: "+
				"give that account a user, or revoke the edge and invite it with --account", edge, stream, account))
		}
	}
	open := slices.IndexFunc(r.Invitations, func(i fleet.Invitation) bool {
		return cmp.Or(i.Account, accounts.Global) == accounts.Global && i.Expires.After(r.Time)
	})
	if open >= 0 && len(edgesOf[accounts.Global]) == 0 && unread(accounts.Global) {
		list.Add(health.AccountUnused.New("the invitation of %s leads into account %s, which has no users: invite it again with --account",
			r.Invitations[open].Name, accounts.Global))
	}
	return list
}

// unimported returns an edge with an export to a stream that none of the edges imports, or "".
func unimported(edges []*fleet.Edge) (edge, stream string) {
	imported := map[string]bool{}
	for _, e := range edges {
		for i := range e.Imports {
			imported[e.Imports[i].Stream] = true
		}
	}
	for _, e := range edges {
		for i := range e.Exports {
			if x := &e.Exports[i]; !x.Retired && !imported[x.Target()] {
				return e.Name, x.Target()
			}
		}
	}
	return "", ""
}
