package multiraft

// A follower reports that its state machine makes no progress after stallTicks. A leader whose
// state machine makes no progress hands the leadership over only after the longer hangTicks. So a
// long operation that all replicas perform at once causes no leader change.
const (
	stallTicks = 10
	hangTicks  = 50
)

// stallWatch counts the ticks during which a replica's state machine makes no progress.
type stallWatch struct {
	inJob   int64 // ticks since a worker's last job began or ended
	behind  int64 // ticks since an entry was last applied, counted while the state machine is busy or has committed entries left to apply
	applied uint64
}

func (w *stallWatch) ticks() int64 { return max(w.inJob, w.behind) }

func (g *Group) tickStall() {
	w := &g.stall
	if g.working {
		w.inJob++
	}
	w.behind++
	progressed := w.applied != g.applied
	idle := g.applied >= g.commit && !g.busy && !g.standby
	if progressed || idle || g.damage != nil {
		w.behind, w.applied = 0, g.applied
	}
	if w.ticks() == hangTicks && g.serving != 0 {
		g.log.Warn("a leader makes no progress, and hands over if another replica does; check this node's disk", "for", hangTicks*tickInterval)
	}
}
