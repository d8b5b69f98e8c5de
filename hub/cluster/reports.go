package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/escape"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
)

// report is one node's contribution to the cluster status.
type report struct {
	Node     string
	Time     time.Time // when the report was made, by the reporting node's clock, which the times in Groups use too
	Rev      uint64    // the revision of the node's meta state
	Disk     multiraft.Health
	Groups   map[multiraft.ID]multiraft.Status // replica statuses by [meta.Family] of the group ID; a replica that is stopped as outdated or has no Raft log counts as lost
	Limits   []string                          `json:",omitempty"` // the names of the storage limits (configuration options) that make this node's replicas lag
	Refusing string                            `json:",omitempty"` // the name of the storage limit (configuration option) that makes the node refuse messages
	Moves    []MoveProgress                    `json:",omitempty"`
	Problem  string                            // why the node is not a ready member
	Troubles []string                          // the problems of the node's streams
	Copies   []string                          `json:",omitempty"` // the problems of the mirrors and sources that the node leads
}

// Status describes the cluster. It queries all connected nodes, and omits the responses that have
// not arrived when ctx ends.
func (n *Node) Status(ctx context.Context) admin.Replication {
	v := n.survey(ctx, allFamilies)
	v.leaders = map[accounts.StreamID]string{{}: n.MetaLeader()}
	for s := range v.state.All() {
		v.leaders[s.Key()] = n.leaderOf(s)
	}
	return v.status()
}

// allFamilies is passed in place of one Raft group's ID to ask for a report on every group.
const allFamilies multiraft.ID = 0

// survey collects the connected nodes' reports on one stream or on the meta group, which the
// argument family identifies (see [meta.Family]). For allFamilies it collects reports on all
// groups. It does not fill in the result's field leaders.
func (n *Node) survey(ctx context.Context, family multiraft.ID) *survey {
	ctx, cancel := context.WithTimeout(ctx, gracePeriod)
	defer cancel()
	v := &survey{self: n.o.Name, cluster: n.o.Cluster, reports: map[string]report{}}
	for _, r := range n.reports(ctx, family) {
		v.reports[r.Node] = r
	}
	v.state, v.contacts, v.removed = n.State(), n.dir.contacts(), n.host != nil && n.removed()
	return v
}

func (n *Node) reports(ctx context.Context, family multiraft.ID) []report {
	if n.host == nil {
		return nil
	}
	contacts := n.dir.contacts()
	list := make([]report, len(contacts))
	var wg sync.WaitGroup
	for i, c := range contacts {
		if c.name == n.o.Name {
			list[i] = n.report(family)
		} else if c.trusted() {
			wg.Go(func() { list[i], _ = call[report](ctx, n, c.name, reportService, family) }) // errors are ignored here; the status later names the nodes that did not respond
		}
	}
	wg.Wait()
	return slices.DeleteFunc(list, func(r report) bool { return r.Node == "" })
}

func (n *Node) serveReport(_ context.Context, _ string, family multiraft.ID) (report, error) {
	return n.report(family), nil
}

// failingCopies describes the mirrors and sources that this node leads and that make no progress.
func (n *Node) failingCopies() (list []string) {
	for _, s := range n.o.Engine.Streams() {
		if !s.Leading() {
			continue
		}
		if s.SharedConfig().IsImport() { // the link reports it
			continue
		}
		for _, c := range s.Copies() {
			if c.Error != nil { // escape the text, because it may come from another server
				list = append(list, escape.Line(fmt.Sprintf("stream %s does not copy %s: %s", accounts.StreamID{Account: s.Account(), Name: s.Name()}, c.Label(), c.Error.Description)))
			}
		}
	}
	return list
}

func (n *Node) report(family multiraft.ID) report {
	r := report{Node: n.o.Name, Rev: n.State().Rev, Disk: n.host.Health(), Groups: map[multiraft.ID]multiraft.Status{}}
	if err := *n.member.problem.Load(); err != nil && !errors.Is(err, errLeaderless) && !errors.Is(err, errDiverged) { // Groups shows those
		r.Problem = err.Error()
	}
	if st := n.member.status(); st.Self != 0 {
		r.Groups[multiraft.Meta] = st
	} else if index := n.State().Index; index > 0 {
		r.Groups[multiraft.Meta] = multiraft.Status{Lost: true, Applied: index}
	}
	for _, h := range n.local.of(family) {
		if h.group != nil {
			st := h.group.Status()
			st.Lost = st.Lost || h.fenced
			r.Groups[h.family] = st
			if st.Full {
				r.Limits = append(r.Limits, limitKey(new(h.machine.Spec().Config)))
			}
		} else if h.machine != nil {
			r.Groups[h.family] = multiraft.Status{Lost: true, Applied: h.machine.Saved()}
		}
		if h.trouble != "" && !r.Groups[h.family].Diverged {
			r.Troubles = append(r.Troubles, h.trouble)
		}
	}
	if family == allFamilies {
		r.Copies, r.Moves = n.failingCopies(), n.moves()
	}
	slices.Sort(r.Troubles)
	r.Limits = slices.Compact(slices.Sorted(slices.Values(r.Limits)))
	r.Refusing, r.Time = n.o.Engine.Tenants().Quota.Exceeded(), time.Now()
	return r
}
