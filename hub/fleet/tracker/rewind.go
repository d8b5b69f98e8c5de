package tracker

import (
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// An edge that starts from a disk image cannot tell that from a restart. But its imports resume before what it has
// confirmed, so their consumers get those messages again. The same shows after any other restore.

// rewind is a range of the hub's stream that an import fetches a second time.
type rewind struct{ from, to Position }

// noteRewind compares an import's latest start with its former position. im may be nil.
func (e *entry) noteRewind(had, im *fleet.Import) {
	switch {
	case im == nil:
	case !im.Resumed.At.After(had.Resumed.At):
		im.Resumed = had.Resumed // the import has no feed for a moment, or the observation is late
	case im.Resumed.After < had.Through && im.Filter == had.Filter && !had.Building:
		to := Position{Account: idOf(&e.edge).account, Stream: had.Stream, Filter: had.Selection().Subject(), Through: had.Through}
		from := to
		from.Through = im.Resumed.After
		e.rewinds = append(e.rewinds, rewind{from, to})
	}
}

// reportRewinds raises an event for each rewind that has messages. A filter may select none.
func (t *Tracker) reportRewinds(now time.Time) {
	found := map[health.Object][]rewind{}
	t.mu.Lock()
	for _, e := range t.edges {
		if len(e.rewinds) > 0 {
			edge := objectOf(&e.edge, e.edge.Name)
			found[edge], e.rewinds = append(found[edge], e.rewinds...), nil
		}
	}
	t.mu.Unlock()
	for edge, rewinds := range found {
		for _, r := range rewinds {
			after := t.o.Count([]Position{r.from, r.to})
			if len(after) == 2 && after[0].Msgs <= after[1].Msgs { // without an answer, assume that there are messages
				continue
			}
			t.o.RecordEvent(health.ImportRepeats.New("%q was restored, and fetches messages of %s again that its consumers or subscribers may have had: "+
				"check for repeated work, and run `hub ack`", edge.Name, r.from.Stream).Of(edge).Occurred(1, now))
		}
	}
}
