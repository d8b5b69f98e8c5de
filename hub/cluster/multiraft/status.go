package multiraft

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
)

// view holds those parts of a replica's status whose change causes a call of Options.OnChange.
type view struct {
	leader                           ReplicaID
	term, revision                   uint64
	serving, lost, damaged, changing bool
}

func (g *Group) currentView() view {
	v := view{
		leader:   g.lead,
		term:     g.term,
		revision: g.revision,
		serving:  g.serving != 0 && g.leading == g.serving,
		lost:     g.lost != "",
		damaged:  g.damage != nil,
		changing: g.changing(),
	}
	// A Raft leader that cannot serve clients only replicates its entries, so it is not reported as
	// the leader.
	if m := g.member(g.lead); m != nil && m.flags != 0 || g.lead == g.self && g.unable() {
		v.leader = 0
	}
	return v
}

func (g *Group) publish() {
	if v := g.currentView(); v != *g.view.Load() {
		g.view.Store(new(v))
		g.cond.Broadcast()
		g.h.changes.add(g)
	}
}

// Self returns the replica's id.
func (g *Group) Self() ReplicaID { return g.self }

// Leader returns the leader, or 0, and the term. It takes no lock.
func (g *Group) Leader() (leader ReplicaID, term uint64) {
	v := g.view.Load()
	return v.leader, v.term
}

// Status returns the replica's view of its group.
func (g *Group) Status() Status {
	g.mu.Lock()
	defer g.mu.Unlock()
	v := g.currentView()
	leads := g.role == raft.StateLeader
	now := g.h.now.Load()
	s := Status{
		Self:         g.self,
		Term:         v.term,
		Leader:       v.leader,
		Serving:      v.serving,
		Last:         g.last,
		Commit:       g.commit,
		Applied:      g.applied,
		Lost:         v.lost,
		Damaged:      v.damaged,
		Cause:        g.lost,
		Fetching:     g.fetching,
		Changing:     v.changing,
		CaughtUp:     v.serving || g.catchUp.reached && !v.damaged,
		Full:         g.full(),
		Essential:    g.essential(),
		Restored:     g.store.flags&replicaRestored != 0,
		Diverged:     g.diverged(),
		EverCaughtUp: g.catchUp.ever,
	}
	if !s.CaughtUp {
		s.SnapshotError, s.Behind = g.fetchError, time.Duration(g.catchUp.behind)*tickInterval
	}
	s.Copy = cmp.Or(g.snapshotProgress(), g.backfilled)
	if s.Copy.Done > 0 {
		s.SnapshotError = "" // an earlier attempt's
	}
	if former := g.conf().VotersOutgoing; len(former) > 0 {
		s.Entering = !slices.Contains(former, uint64(g.self))
	}
	if g.applied <= g.store.last() {
		s.LastTerm = g.store.id(g.store.last()).term
	}
	if v.damaged && !v.lost {
		s.Cause = g.damage.Error()
	}
	if leads {
		g.readProgress()
	}
	for _, id := range members(g.conf()) {
		out := Member{Replica: ReplicaID(id), Voter: !slices.Contains(g.conf().Learners, id)}
		if m := g.member(out.Replica); m == nil {
			out.Match, out.LastHeard = g.last, time.Now()
			out.Current = leads && !v.damaged
			out.Lost = v.lost
			out.Damaged = v.damaged
		} else {
			out.LastHeard = m.lastHeard(now)
			if leads {
				out.Match, out.Current = m.match, g.current(m)
				out.Lost = m.flags&flagLost != 0
				out.Diverged = m.diverged()
				out.Damaged = m.flags&flagDamaged != 0
			}
		}
		s.Members = append(s.Members, out)
	}
	return s
}
