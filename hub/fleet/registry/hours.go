package registry

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
)

// storedHours is the list `hours` of a fleet file. By and At say who has last changed it.
type storedHours struct {
	Entries []hours.Entry `json:"entries"`
	By      string        `json:"by"`
	At      time.Time     `json:"at"`
}

// SameHours reports whether two lists are written alike.
func SameHours(a, b []hours.Entry) bool { return slices.EqualFunc(a, b, hours.Entry.Equal) }

// after returns what a change to these entries stores. A list that stays keeps its sign-off.
func (h storedHours) after(entries []hours.Entry, by admin.Caller, now time.Time) storedHours {
	switch {
	case SameHours(h.Entries, entries):
		return h
	case len(entries) == 0:
		return storedHours{}
	}
	return storedHours{entries, by.Login(), now}
}

// lines describes the entries for the history.
func (h storedHours) lines() (lines []string) {
	for _, e := range h.Entries {
		line := fmt.Sprintf("hours of %s in %s: %s", strings.Join(e.Edges, ", "), e.Zone, strings.Join(e.Open, "; "))
		if len(e.Close) > 0 {
			line += ", closing " + strings.Join(e.Close, ", ")
		}
		lines = append(lines, line)
	}
	return lines
}

// calendars is a parsed [storedHours].
type calendars struct {
	storedHours
	list  []*hours.Calendar // nil for an entry that this node cannot read
	index *hoursIndex
}

// maxIndexedNames bounds an hoursIndex, because edges without an invitation choose their own names.
const maxIndexedNames = 1 << 16

// hoursIndex remembers the results of a [HoursFinder]. The tracker asks for each edge several times in each scan.
type hoursIndex struct {
	find func(name string) int

	mu     sync.Mutex
	byName map[string]int
}

func (x *hoursIndex) of(name string) int {
	x.mu.Lock()
	defer x.mu.Unlock()
	i, known := x.byName[name]
	if !known {
		if len(x.byName) == maxIndexedNames {
			clear(x.byName)
		}
		i = x.find(name)
		x.byName[name] = i
	}
	return i
}

func (h storedHours) parse() calendars {
	c := calendars{storedHours: h, index: &hoursIndex{find: HoursFinder(h.Entries), byName: map[string]int{}}}
	for _, e := range h.Entries {
		calendar, err := e.Calendar()
		if err == nil {
			calendar.By, calendar.At = h.By, h.At
		}
		c.list = append(c.list, calendar)
	}
	return c
}

// HoursFinder returns a function that finds the index of the first entry that matches a name, or -1.
func HoursFinder(entries []hours.Entry) func(name string) int {
	groups := make([]Group, len(entries))
	for i, e := range entries {
		groups[i].Edges = e.Edges
	}
	return GroupFinder(groups, nil)
}

// Hours returns the list of the applied fleet file. The caller must not modify it.
func (r *Registry) Hours() []hours.Entry { return r.state.Load().fleet.hours.Entries }

// Calendar returns that of an edge, or nil.
func (r *Registry) Calendar(name string) *hours.Calendar {
	if c := &r.state.Load().fleet.hours; len(c.list) > 0 {
		if i := c.index.of(name); i >= 0 {
			return c.list[i]
		}
	}
	return nil
}

// maxHoursPatterns limits the patterns of the list, because each is tried on each edge.
const maxHoursPatterns = 100

// CheckHours returns an error unless the registry can store a list.
func CheckHours(entries []hours.Entry) error {
	patterns := 0
	for i, e := range entries {
		if _, err := e.Calendar(); err != nil {
			return fmt.Errorf("hours[%d]: %w", i, err)
		}
		for _, edge := range e.Edges {
			patterns += min(strings.Count(edge, "*"), 1)
		}
	}
	if patterns > maxHoursPatterns {
		return fmt.Errorf("hours has more than %d patterns with *: use wider ones, or names", maxHoursPatterns)
	}
	return nil
}

// ExpectsOpen reports whether an expectation follows the calendar.
func (r *Rights) ExpectsOpen() bool {
	for _, e := range r.Expect {
		if e.Open {
			return true
		}
	}
	return slices.ContainsFunc(r.Exports, func(x plan.Export) bool { return x.ExpectEach.Value().Open })
}
