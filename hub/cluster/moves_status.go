package cluster

import (
	"cmp"

	"petiole/hub/cluster/meta"
	"petiole/internal/base/health"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
)

// MoveProgress is what one node knows about a running move.
type MoveProgress struct {
	meta.MoveID
	Copied, Bytes uint64
	Halted        bool
	Problem       *health.Condition `json:",omitempty"`
}

// ReportMoves sets the function that describes the moves in which this node takes part. Call it before Start.
func (n *Node) ReportMoves(list func() []MoveProgress) { n.moves = list }

// describeMove combines the nodes' progress. The slowest copy counts.
func describeMove(m *meta.Move, own string, progress []MoveProgress) (out admin.Move, problem *health.Condition) {
	out = admin.Move{Name: m.Name, From: own, To: m.Cluster, Stage: admin.MoveWaiting}
	if m.Account != accounts.Global {
		out.Account = m.Account
	}
	if m.In(meta.Arriving) {
		out.From, out.To = out.To, out.From
	}
	for _, p := range progress {
		if p.MoveID != m.MoveID {
			continue
		}
		problem = cmp.Or(problem, p.Problem)
		switch {
		case m.In(meta.Preparing):
		case p.Halted:
			out.Stage, out.Copied, out.Bytes = admin.MoveHalted, p.Copied, p.Bytes
		case out.Stage == admin.MoveWaiting || p.Copied < out.Copied:
			out.Stage, out.Copied, out.Bytes = admin.MoveCopying, p.Copied, p.Bytes
		}
	}
	return out, problem
}

func (v *survey) describeMoves() (list []admin.Move) {
	var progress []MoveProgress
	for _, c := range v.contacts {
		progress = append(progress, v.reports[c.name].Moves...)
	}
	for m := range v.state.Moves() {
		if !m.Running() {
			continue
		}
		out, problem := describeMove(m, v.cluster, progress)
		if problem != nil {
			v.found.Add(*problem)
		}
		list = append(list, out)
	}
	return list
}

// desired describes the running move of a listed stream for clients, or returns nil.
func (n *Node) desired(m *meta.Move, s *meta.Stream) *api.DesiredCluster {
	if !m.Running() {
		return nil
	}
	progress, problem := describeMove(m, n.o.Cluster, n.moves())
	d := &api.DesiredCluster{
		Created: m.Began, Name: m.Cluster, Replicas: m.Targets,
		Origin: api.DesiredOrigin{Replicas: s.Config.Replicas, Placement: s.Config.Placement},
		Status: api.DesiredStatus{Description: progress.Stage, Type: "catchup"},
	}
	if problem != nil {
		d.Status.Err = problem.Text
	}
	return d
}
