package cluster

import (
	"slices"
	"time"

	"petiole/hub/cluster/meta"
)

// metaController does the meta leader's background work: it maintains the meta group's members,
// proposes repairs and raises the protocol version.
type metaController struct {
	n *Node
	// The meta state, the online nodes and the time at which the controller last checked whether a
	// repair is needed.
	state  *meta.State
	online []string
	at     time.Time
}

func (w *metaController) work() {
	n := w.n
	replica := n.member.replica.Load()
	if replica == nil || n.machine.term.Load() == 0 {
		return
	}
	s, st := n.State(), replica.Status() // this node is the meta leader, so its meta state is up to date
	want := s.Voters(replica.id)
	if !slices.Contains(want, replica.Self()) && !n.removed() {
		return // do not change the meta group's members until the meta state lists this node's own replica
	}
	if !hasVoters(st, want) {
		replica.SetMembers(want)
	}
	if time.Since(w.at) < tick || !n.dir.own().Ready || !n.noneArriving() {
		return
	}
	w.at = time.Now()
	ctx, cancel := ensureDeadline(n.ctx)
	defer cancel()
	if !s.Node(n.o.Name).Accepts() {
		if to := successors(s, st, want, nil); len(to) > 0 && replica.Transfer(ctx, to[0]) == nil {
			return
		}
	}
	v, upgraded := n.view(), n.commonVersion() > s.Version // upgraded: all nodes support a higher protocol version, and committing any command switches the cluster to it
	if !upgraded && s == w.state && slices.Equal(v.Online, w.online) {
		return
	}
	w.state, w.online = s, v.Online
	if upgraded || s.NeedsRepair(v) {
		if _, err := n.submit(ctx, replica, &meta.Command{ID: newIdentifier(), Repair: true}); err != nil {
			w.state = nil
		}
	}
}
