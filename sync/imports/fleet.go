package imports

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/sync/auth"
	"petiole/sync/session"
)

// Fleet describes the imports of a connected edge for the fleet view. It leaves the age of the
// missing messages to the caller.
func (h *Hub) Fleet(id *auth.Identity) (list []fleet.Import) {
	h.mu.Lock()
	e := h.edges[id]
	h.mu.Unlock()
	if e == nil {
		return nil
	}
	newest := map[string]HubStatus{} // a stream has two feeds for a moment when its import is rebuilt
	e.mu.Lock()
	for _, n := range slices.Sorted(maps.Keys(e.feeds)) {
		if st := e.feeds[n].status; st.Import {
			newest[st.Stream] = st
		}
	}
	resumed := maps.Clone(e.resumed)
	e.mu.Unlock()
	for _, stream := range slices.Sorted(maps.Keys(newest)) {
		st := newest[stream]
		im := fleet.Import{
			Stream:   escape.Line(stream),
			Current:  st.BehindSince.IsZero() && st.Error == "",
			Building: st.Building,
			Through:  st.Through,
			Lacks:    st.Lacks,
			Error:    escape.Line(st.Error),
			Resumed:  resumed[stream],
		}
		if len(st.Filters) > 0 {
			im.Filter = st.Filters[0]
			if bucket, ok := strings.CutPrefix(stream, plan.BucketPrefix); ok {
				im.Filter = strings.TrimPrefix(im.Filter, "$KV."+bucket+".")
			}
			im.Filter = escape.Line(im.Filter[:min(len(im.Filter), maxShownFilter)])
		}
		list = append(list, im)
	}
	return list
}

// maxShownFilter bounds the bytes of a filter in the fleet view. The filter comes from the edge.
const maxShownFilter = 1024

// Fleet describes the edge's imports for the fleet view.
func (e *Edge) Fleet() (list []fleet.Import) {
	settings, _, _ := e.state()
	for _, st := range e.Status() {
		im := fleet.Import{
			Stream:    st.Stream,
			Filter:    st.Filter,
			As:        st.As,
			Current:   st.State == Current,
			Building:  st.State == Building,
			Through:   st.Through,
			Lacks:     st.Lag,
			Paused:    st.Paused,
			Lost:      st.Lost,
			Kept:      st.Kept,
			Held:      st.Held,
			Emptied:   st.Emptied,
			Withheld:  st.Withheld,
			Repeats:   st.Repeats,
			Removed:   st.State == Removed,
			LostAt:    st.LostAt,
			RepeatsAt: st.RepeatsAt,
		}
		im.LostOrders = st.Lost > 0 && st.HasOrders && !im.Removed
		if !im.Current {
			im.Oldest = st.CurrentAt.Round(0)
		}
		if !errors.Is(st.Cause, session.ErrNoLink) { // the fleet view shows a missing link once, for the whole edge
			im.Error = escape.Line(st.Error)
		}
		s, exists := e.o.Engine.StreamOf(accountOf(settings), im.Selection().Name())
		if exists && copies(s, st.Stream) {
			im.Pending, im.Read = pending(s), readProgress(s)
		}
		list = append(list, im)
	}
	return list
}

// copyGrace is how long a mirror or a source may fail while the link is up, before the hub hears of it.
const copyGrace = time.Minute

// FailingCopy describes the first mirror or source that has stopped or keeps failing, or else one that has
// recently missed messages. It returns "" if there is none.
func (e *Edge) FailingCopy() (first string) {
	_, link, _ := e.state()
	var missed, repeated string
	settled := link != nil && time.Since(link.since) >= copyGrace
	for _, st := range e.o.Engine.Streams() {
		if st.SharedConfig().IsImport() {
			continue
		}
		for _, c := range st.Copies() {
			stopped := c.Position.Stop != 0
			keepsFailing := settled && c.Failing >= copyGrace
			if c.Error != nil && (stopped || keepsFailing) {
				text := fmt.Sprintf("%s, which does not copy %s: %s", st.Name(), c.Label(), c.Error.Description)
				first = min(cmp.Or(first, text), text)
			}
			if c.Repeats > 0 {
				text := st.Name() + ", which " + fleet.CopyRepeats(c.Repeats, c.Label())
				repeated = min(cmp.Or(repeated, text), text)
			}
			if c.Recent > 0 {
				text := st.Name() + ", which " + fleet.CopyMisses(c.Recent, c.Label())
				missed = min(cmp.Or(missed, text), text)
			}
		}
	}
	return cmp.Or(first, missed, repeated)
}

// pending sums the messages that a stream's durable consumers have not processed.
func pending(s *jetstream.Stream) (n uint64) {
	for _, c := range durables(s) {
		n += c.NumPending + uint64(c.NumAckPending)
	}
	return n
}

// readProgress returns [fleet.Import.Read].
func readProgress(s *jetstream.Stream) (p fleet.ReadProgress) {
	if cfg := s.SharedConfig(); cfg.Import != nil && !cfg.ImportsBucket() {
		p.First, p.Last, p.Finished = s.Import().ReadProgress()
		p.Floors = s.Import().Floors()
		p.Floors = p.Floors[:min(len(p.Floors), fleet.MaxFloors)]
	}
	return p
}

func durables(s *jetstream.Stream) []*api.ConsumerInfo {
	return slices.DeleteFunc(s.ConsumerInfos(), func(c *api.ConsumerInfo) bool { return c.Config.Durable == "" })
}
