package app

import (
	"reflect"
	"slices"
	"sync"

	"petiole/internal/config"
	"petiole/internal/fleet/plan"
)

// settingsFeed notifies the callers of [Node.FollowSettings] when an edge's link settings change.
type settingsFeed struct {
	mu      sync.Mutex
	current *plan.Settings
	// unsaved is a plan that the disk is too full to save. It already removes and limits imports,
	// because that may be what frees the room.
	unsaved   *plan.Plan
	followers map[*func(*plan.Settings)]struct{}
}

// FollowSettings calls set with the edge's effective link settings: once before it returns, and
// after each reload or new plan that changes them, until stop is called. Calls do not overlap. set
// must not wait for the hub, and must not call FollowSettings or stop.
func (n *Node) FollowSettings(set func(*plan.Settings)) (stop func()) {
	f := &n.linkSettings
	f.mu.Lock()
	defer f.mu.Unlock()
	f.update(n.Config())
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

// publishSettings passes the current link settings to the callbacks registered with FollowSettings.
func (n *Node) publishSettings() {
	f := &n.linkSettings
	f.mu.Lock()
	defer f.mu.Unlock()
	f.update(n.Config())
}

// setUnsavedPlan sets the plan that awaits room on the disk, which may be nil.
func (n *Node) setUnsavedPlan(p *plan.Plan) {
	f := &n.linkSettings
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unsaved = p
	f.update(n.Config())
}

func (f *settingsFeed) update(c *config.Config) {
	s := c.LinkSettings()
	if f.unsaved != nil {
		s.Imports = slices.DeleteFunc(slices.Clone(plan.Merge(&c.Link, f.unsaved).Imports), func(im plan.Import) bool {
			return !slices.ContainsFunc(s.Imports, func(had plan.Import) bool { return had.Stream == im.Stream })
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
