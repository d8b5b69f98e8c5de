package app

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/broker"
	"petiole/internal/health"
	"petiole/internal/protocol/wire"
)

// A user lacks a permission if its requests are denied for minDenied, with pauses of less than maxDeniedPause.
const minDenied, maxDeniedPause = 30 * time.Second, 10 * time.Minute

// denials has each user's latest run of denied requests. The hub sets the permissions, but cannot know what a till
// needs. The zero value is empty.
type denials struct {
	mu     sync.Mutex
	byUser map[string]denial
}

type denial struct {
	user, subject string
	first, last   time.Time
}

func (ds *denials) add(user, subject string, now time.Time) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d, ok := ds.byUser[user]
	if !ok || now.Sub(d.last) >= maxDeniedPause {
		d = denial{user: user, first: now}
	}
	if ds.byUser == nil {
		ds.byUser = map[string]denial{}
	}
	d.subject, d.last = subject, now
	ds.byUser[user] = d
}

// clear forgets the denials, because the permissions have changed.
func (ds *denials) clear() {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	clear(ds.byUser)
}

// problems names the run that has begun last. It is one event, so an acknowledgement holds while the run lasts.
func (ds *denials) problems(now time.Time) health.List {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	lasting := slices.DeleteFunc(slices.Collect(maps.Values(ds.byUser)), func(d denial) bool {
		return d.last.Sub(d.first) < minDenied || now.Sub(d.last) >= maxDeniedPause
	})
	if len(lasting) == 0 {
		return nil
	}
	d := slices.MaxFunc(lasting, func(a, b denial) int { return cmp.Or(a.first.Compare(b.first), cmp.Compare(a.user, b.user)) })
	return health.List{health.RequestDenied.New("user %q keeps sending requests to %.200q without the permission: "+
		"add that subject to its `publish`, or acknowledge this if you meant it", d.user, d.subject).Occurred(1, d.first)}
}

// noteDenied implements [broker.Options.OnDenied]. An export has its own alarm for its subjects.
func (n *Node) noteDenied(c *broker.ClientInfo, m *wire.Event) {
	if counted := n.countRefused(c.Account, m.Subject); !counted && len(m.Reply) > 0 && n.Config().Link.Clients {
		n.denials.add(c.User, string(m.Subject), time.Now())
	}
}
