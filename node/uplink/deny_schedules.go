package uplink

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"petiole/internal/fleet/plan"
)

// A schedule is a message, so no configuration shows what it copies. It counts as a step from just before
// a firing until that is surely stored. Its deposit then lasts like any other.
const scheduleCounts = time.Minute

type scheduledCopy struct {
	stream         plan.Place
	source, target string
}

// scheduledCopies has the time of each copy's last firing.
type scheduledCopies map[scheduledCopy]time.Time

// noteScheduledCopy is [node.Hooks.BeforeCopy]. It returns when the copy of a denied message is denied too.
func (u *Uplink) noteScheduledCopy(account, stream, source, target string) {
	d, c := &u.copies, u.node.Config()
	if !c.Joined() || len(c.Link.Deny) == 0 {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	prepared := d.deposits != nil // until then, no alias is known
	if prepared && !c.Link.Withholds([]byte(source)) && !d.current.Load().Stored([]byte(source)) {
		return
	}
	if d.scheduled == nil {
		d.scheduled = scheduledCopies{}
	}
	key := scheduledCopy{plan.Place{Account: account, Stream: stream}, source, target}
	_, known := d.scheduled[key]
	d.scheduled[key] = time.Now()
	if prepared && !known {
		u.updateCopiesLocked()
		u.node.Engine.ReviewStreams()
	}
}

func (s scheduledCopies) expire() {
	maps.DeleteFunc(s, func(_ scheduledCopy, fired time.Time) bool { return time.Since(fired) >= scheduleCounts })
}

func (s scheduledCopies) steps() (steps []plan.Step) {
	for _, c := range slices.SortedFunc(maps.Keys(s), func(a, b scheduledCopy) int { return cmp.Compare(a.target, b.target) }) {
		steps = append(steps, plan.Step{
			From: c.stream, Into: c.stream, Source: c.source, Image: func(string) string { return c.target }, Cause: "a schedule of stream " + c.stream.Stream,
		})
	}
	return steps
}
