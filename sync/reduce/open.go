package reduce

import "math"

// OpenSince returns a time before which no open window begins or has taken a reading, or the greatest time.
// A late window counts from its first arrival, because a device's clock may be years off.
func (r *Reducer) OpenSince() int64 {
	since, wait := int64(math.MaxInt64), int64(r.rule.Wait)
	for _, e := range r.windows.queue {
		g, _ := parseKey(e.key) // Load has checked it
		earliest := g.start - wait
		if e.due == e.end+wait {
			since = min(since, g.start)
		} else {
			earliest = e.due - int64(r.longestOpen())
		}
		if e.opened != 0 {
			earliest = e.opened
		}
		since = min(since, earliest)
	}
	return since
}
