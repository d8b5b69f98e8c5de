package domain

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/sync/internal/display"
	"petiole/sync/live/traffic"
)

// A message schedule at the hub goes on reading and writing for the edge that has set it. So the hub names
// an invited edge in each of its schedules, and checks that edge's rights before each firing.

const refusedCreator = "the headers of a schedule are malformed"

// stoppedScheduleLife is how long a stopped schedule is reported after its stream has last asked about it.
const stoppedScheduleLife = 90 * time.Second

// maxCreators bounds the cache of rights, because a client of the hub may name any creator.
const maxCreators = 16 << 10

// SignSchedule names the edge in its message, if that is a schedule. It returns the reason to drop the
// message, or "".
func (p *Peer) SignSchedule(m *broker.LeafMsg) (refused string) {
	if _, is := wire.HeaderValue(m.Header, "Nats-Schedule"); !is || !p.id.Invited() {
		return ""
	}
	id := traffic.ReplyID(p.id.EdgeID)
	m.Header = wire.WithHeader(nil, traffic.WithoutHeaders(m.Header, command.HeaderScheduleCreator), command.HeaderScheduleCreator, id)
	if got, _ := wire.HeaderValue(m.Header, command.HeaderScheduleCreator); string(got) != id {
		return refusedCreator
	}
	return ""
}

// scheduleGate stops the schedules of this node's streams whose creator has lost its right.
type scheduleGate struct {
	mu      sync.Mutex
	rights  map[string]*plan.Rights       // by creator, since the last change of any edge's rights
	stopped map[broker.Schedule]time.Time // when each was last due
}

func (g *scheduleGate) forgetRights() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.rights = nil
}

func (h *Hub) stopsSchedule(s broker.Schedule) bool {
	g := &h.schedules
	g.mu.Lock()
	defer g.mu.Unlock()
	r, known := g.rights[s.Creator]
	if !known {
		r = h.rightsOf(s.Creator)
		if g.rights == nil || len(g.rights) >= maxCreators {
			g.rights = map[string]*plan.Rights{}
		}
		g.rights[s.Creator] = r
	}
	if r == nil || r.MayPublish(s.Target) && (s.Source == "" || r.MayReceive(s.Source, "")) {
		delete(g.stopped, s)
		return false
	}
	if g.stopped == nil {
		g.stopped = map[broker.Schedule]time.Time{}
	}
	g.stopped[s] = time.Now()
	return true
}

// describe returns a text for each stream with stopped schedules.
func (g *scheduleGate) describe() (texts []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.stopped, func(_ broker.Schedule, due time.Time) bool { return time.Since(due) > stoppedScheduleLife })
	first := map[string]string{}
	for s := range g.stopped {
		if subj, ok := first[s.Stream]; !ok || s.Subject < subj {
			first[s.Stream] = s.Subject
		}
	}
	for stream, subj := range first {
		texts = append(texts, display.Readable(fmt.Sprintf(
			"the schedule on %q in stream %s is stopped: the edge that has set it is revoked or has lost a right; purge that subject, or grant the right", subj, stream)))
	}
	return texts
}
