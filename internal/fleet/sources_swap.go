package fleet

import (
	"maps"
	"slices"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet/sources"
)

// FormerSources says how many sources a replaced computer has watched. Its successor starts without their list, so
// only the hub can miss a machine that never arrives there. A value is never changed once an [Edge] has it.
type FormerSources struct {
	ID    string    `json:"edge_id"` // of the replaced computer
	Since time.Time `json:"since"`
	// Awaited has the numbers by the hub's stream, until the successor reaches one or the operator accepts fewer.
	Awaited map[string]int `json:"awaited,omitempty"`
}

// AwaitSources makes the hub expect as many sources at e as the computer had that e replaces. A repeat does nothing.
func (e *Edge) AwaitSources(now time.Time, former *Edge) {
	if e.FormerSources != nil && e.FormerSources.ID == former.ID {
		return
	}
	awaited := map[string]int{}
	if former.FormerSources != nil {
		maps.Copy(awaited, former.FormerSources.Awaited)
	}
	for i := range former.Exports {
		if x := &former.Exports[i]; x.Census.Learnt > 0 {
			awaited[x.Target()] = max(awaited[x.Target()], former.census(x.Target()).Learnt)
		}
	}
	if len(awaited) > 0 {
		e.FormerSources = &FormerSources{former.ID, Second(now), awaited}
	}
}

// SettleSources ends the waits that are fulfilled or acknowledged, so that their alarm cannot return.
func (e *Edge) SettleSources() {
	if e.FormerSources == nil {
		return
	}
	for to, n := range e.FormerSources.Awaited {
		if e.census(to).Learnt >= n || e.Acks.Cover(e.unmovedCondition(to)) {
			next := *e.FormerSources
			next.Awaited = maps.Clone(next.Awaited)
			delete(next.Awaited, to)
			e.FormerSources = &next
		}
	}
}

// census adds up the exports to one stream of the hub. It has the longest of their expectations.
func (e *Edge) census(to string) (sum sources.Census) {
	for i := range e.Exports {
		if x := &e.Exports[i]; x.Target() == to {
			sum.Learnt += x.Census.Learnt
			if x.Census.Expect.Within > sum.Expect.Within {
				sum.Expect = x.Census.Expect
			}
		}
	}
	return sum
}

// unmovedSources lists the streams for which a new computer has had time to learn its sources, and has too few.
func (r *Report) unmovedSources(e *Edge) (list health.List) {
	f := e.FormerSources
	if f == nil {
		return nil
	}
	for _, to := range slices.Sorted(maps.Keys(f.Awaited)) {
		c := e.census(to)
		open := c.Learning()
		if sources.Waited(f.Since, r.Time) {
			open = c.Expect
		}
		hadTime := c.Settled(f.Since, r.localTime(e)) && !e.suspends(open, r.Time)
		if c.Learnt < f.Awaited[to] && hadTime {
			list.Add(e.unmovedCondition(to))
		}
	}
	return list
}

func (e *Edge) unmovedCondition(to string) health.Condition {
	f, name := e.FormerSources, escape.ShellWord(e.Name)
	return health.SourceQuiet.New("Connect the remaining machines to the new computer: it watches %s of %s, and the old one watched %s. "+
		"`hub edges sources %s` lists those that have arrived. If the others are gone, run `hub edges ack %s %s`.",
		Plural(uint64(e.census(to).Learnt), "source", "sources"), to, Number(uint64(f.Awaited[to])), name, name, health.SourceQuiet).
		Of(health.Object{Type: "export", Name: to, Part: "swap"}).Occurred(1, f.Since)
}
