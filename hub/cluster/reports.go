package cluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"petiole/hub/group"
	"petiole/hub/meta"
	"petiole/internal/admin"
	"petiole/internal/jetstream/api"
)

// report is one node's part of the status.
type report struct {
	Node     string
	Time     time.Time // by its clock, like the times in Groups
	Rev      uint64    // of its meta state
	Disk     group.Health
	Groups   map[group.ID]group.Status // by family; a machine that is fenced or has no log counts as lost
	Problem  string                    // why it is no ready member
	Troubles []string                  // of its streams
}

// Status describes the cluster. It asks all connected nodes, and leaves out what has not come when
// ctx ends.
func (n *Node) Status(ctx context.Context) admin.Replication {
	v := n.survey(ctx, allFamilies)
	v.leaders = map[meta.Key]string{{}: n.MetaLeader()}
	for s := range v.state.All() {
		v.leaders[s.Key()] = n.leaderOf(s)
	}
	return v.status()
}

// allFamilies asks for a report on every group.
const allFamilies group.ID = 0

// survey asks the connected nodes about a family of groups. It names no leaders.
func (n *Node) survey(ctx context.Context, family group.ID) *survey {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	v := &survey{self: n.o.Name, reports: map[string]report{}}
	for _, r := range n.reports(ctx, family) {
		v.reports[r.Node] = r
	}
	v.state, v.contacts = n.State(), n.dir.contacts()
	return v
}

func (n *Node) reports(ctx context.Context, family group.ID) []report {
	if n.host == nil {
		return nil
	}
	contacts := n.dir.contacts()
	list := make([]report, len(contacts))
	var wg sync.WaitGroup
	for i, c := range contacts {
		if c.name == n.o.Name {
			list[i] = n.report(family)
		} else if c.stores() {
			wg.Go(func() { list[i], _ = call[report](ctx, n, c.name, reportService, family) }) // the status names who is silent
		}
	}
	wg.Wait()
	return slices.DeleteFunc(list, func(r report) bool { return r.Node == "" })
}

func (n *Node) serveReport(_ context.Context, _ string, family group.ID) (report, error) {
	return n.report(family), nil
}

func (n *Node) report(family group.ID) report {
	r := report{Node: n.o.Name, Rev: n.State().Rev, Disk: n.host.Health(), Problem: *n.member.problem.Load(), Groups: map[group.ID]group.Status{}}
	if st := n.member.status(); st.Self != 0 {
		r.Groups[group.Meta] = st
	} else if index := n.State().Index; index > 0 {
		r.Groups[group.Meta] = group.Status{Lost: true, Applied: index}
	}
	for _, h := range n.local.all() {
		if family != allFamilies && h.family != family {
			continue
		}
		if h.group != nil {
			st := h.group.Status()
			st.Lost = st.Lost || h.fenced
			r.Groups[h.family] = st
		} else if h.machine != nil {
			r.Groups[h.family] = group.Status{Lost: true, Applied: h.machine.Saved()}
		}
		if h.trouble != "" {
			r.Troubles = append(r.Troubles, h.trouble)
		}
	}
	slices.Sort(r.Troubles)
	r.Time = time.Now()
	return r
}

// Digest is a hash of one replica's state. Replicas at the same index have the same sum.
type Digest struct {
	Node  string
	Index uint64
	Sum   [sha256.Size]byte
}

// Digests returns the digests of a stream's replicas by node, or those of the meta state if name is
// empty. The error names the replicas that gave none. A local stream has no digest.
func (n *Node) Digests(ctx context.Context, account, name string) ([]Digest, error) {
	var nodes []string
	switch s := n.State().Stream(account, name); {
	case name == "":
		for _, node := range n.State().Nodes {
			nodes = append(nodes, node.Name)
		}
	case s == nil:
		return nil, api.ErrStreamNotFound
	case s.Group != 0:
		nodes = slices.Sorted(slices.Values(s.Nodes()))
	}
	list, errs := make([]Digest, len(nodes)), make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			if list[i], errs[i] = call[Digest](ctx, n, node, digestService, meta.Key{Account: account, Name: name}); errs[i] != nil {
				list[i], errs[i] = Digest{}, fmt.Errorf("node %s: %w", node, errs[i])
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(list, func(d Digest) bool { return d.Node == "" }), errors.Join(errs...)
}

func (n *Node) serveDigest(_ context.Context, _ string, k meta.Key) (d Digest, err error) {
	if k.Name == "" {
		s := n.State()
		b, err := s.Encode()
		return Digest{n.o.Name, s.Index, sha256.Sum256(b)}, err
	}
	m := n.local.get(k).machine
	if m == nil {
		return d, group.ErrNotFound
	}
	d.Node = n.o.Name
	d.Index, d.Sum, err = m.Digest()
	return d, err
}
