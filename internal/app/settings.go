package app

import (
	"reflect"
	"sync"

	"petiole/internal/plan"
)

// settingsFeed notifies the callers of [Node.FollowSettings] when an edge's link settings change.
type settingsFeed struct {
	mu        sync.Mutex
	current   *plan.Settings
	followers map[*func(*plan.Settings)]struct{}
}

// FollowSettings calls set with the edge's effective link settings: once before it returns, and
// after each reload or new plan that changes them, until stop is called. Calls do not overlap. set
// must not wait for the hub, and must not call FollowSettings or stop.
func (n *Node) FollowSettings(set func(*plan.Settings)) (stop func()) {
	f := &n.linkSettings
	f.mu.Lock()
	defer f.mu.Unlock()
	f.update(n.Config().LinkSettings())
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
	f.update(n.Config().LinkSettings())
}

func (f *settingsFeed) update(s *plan.Settings) {
	if reflect.DeepEqual(s, f.current) {
		return
	}
	f.current = s
	for set := range f.followers {
		(*set)(s)
	}
}
