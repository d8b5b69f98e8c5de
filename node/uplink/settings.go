package uplink

import (
	"reflect"
	"slices"
	"sync"

	"petiole/internal/config"
	"petiole/internal/fleet/plan"
)

// settingsFeed notifies the callers of followSettings when an edge's link settings change.
type settingsFeed struct {
	mu      sync.Mutex
	current *plan.Settings
	// unsaved is a plan that the disk is too full to save. It already removes and limits imports,
	// because that may be what frees the room. Its withdrawals hold too.
	unsaved   *plan.Plan
	followers map[*func(*plan.Settings)]struct{}
}

// followSettings calls set with the edge's effective link settings: once before it returns, and
// after each reload or new plan that changes them, until stop is called. Calls do not overlap. set
// must not wait for the hub, and must not call followSettings or stop.
func (u *Uplink) followSettings(set func(*plan.Settings)) (stop func()) {
	f := &u.linkSettings
	f.mu.Lock()
	defer f.mu.Unlock()
	f.update(u.node.Config())
	if f.followers == nil {
		f.followers = map[*func(*plan.Settings)]struct{}{}
	}
	f.followers[&set] = struct{}{}
	set(f.current)
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.followers, &set)
	}
}

// publishSettings passes the current link settings to the callbacks registered with followSettings.
func (u *Uplink) publishSettings() {
	u.reviewCopies()
	u.applyLogPolicy()
	u.stopConsumers(u.node.Config())
	f := &u.linkSettings
	f.mu.Lock()
	defer f.mu.Unlock()
	f.update(u.node.Config())
}

// setUnsavedPlan sets the plan that awaits room on the disk, which may be nil.
func (u *Uplink) setUnsavedPlan(p *plan.Plan) {
	u.node.SetUnsavedPlanLocked(p)
	f := &u.linkSettings
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unsaved = p
	f.update(u.node.Config())
}

func (f *settingsFeed) update(c *config.Config) {
	s := c.LinkSettings()
	if f.unsaved != nil && c.Plan != nil {
		less := plan.Merge(&c.Link, c.Plan.Within(f.unsaved))
		s.Live, s.Manage, s.HubAPI, s.Budget = less.Live, less.Manage, less.HubAPI, less.Budget
	}
	if f.unsaved != nil {
		s.Imports = slices.DeleteFunc(slices.Clone(plan.Merge(&c.Link, f.unsaved).Imports), func(im plan.Import) bool {
			return !slices.ContainsFunc(s.Imports, plan.ImportNamed(im.Name()))
		})
	}
	if reflect.DeepEqual(s, f.current) {
		return
	}
	f.current = s
	for set := range f.followers {
		(*set)(s)
	}
}
