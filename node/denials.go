package node

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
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
	user        string
	lacks       lackedRight // for the latest request
	first, last time.Time
}

// lackedRight is a subject to which a user may not publish, or an inbox to which it may not subscribe.
type lackedRight struct {
	subject string
	inbox   bool
}

func (r lackedRight) advice() string {
	if r.inbox {
		return fmt.Sprintf("whose replies it cannot get, because its subscription was denied: add %.200q to its `subscribe` and restart the client", r.subject)
	}
	return fmt.Sprintf("to %.200q without the permission: add that subject to its `publish`", r.subject)
}

func (ds *denials) add(user string, lacks lackedRight, now time.Time) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d, ok := ds.byUser[user]
	if !ok || now.Sub(d.last) >= maxDeniedPause {
		d = denial{user: user, first: now}
	}
	if ds.byUser == nil {
		ds.byUser = map[string]denial{}
	}
	d.lacks, d.last = lacks, now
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
	return health.List{health.RequestDenied.New("user %q keeps sending requests %s, or acknowledge this if you meant it", d.user, d.lacks.advice()).Occurred(1, d.first)}
}

// noteDenied implements [broker.Options.OnDenied]. An export has its own alarm for its subjects.
func (n *Node) noteDenied(c *broker.ClientInfo, m *wire.Event) {
	if counted := n.countRefused(c.Account, m.Subject); !counted && len(m.Reply) > 0 && n.Config().Link.Clients {
		n.denials.add(c.User, lackedRight{subject: string(m.Subject)}, time.Now())
	}
}

// noteInboxDenied implements [broker.Options.OnInboxDenied]. An inbox is random after its prefix.
func (n *Node) noteInboxDenied(c *broker.ClientInfo, reply string) {
	if !n.Config().Link.Clients {
		return
	}
	inboxes := reply
	if prefix, _, ok := strings.Cut(reply, "."); ok {
		inboxes = prefix + ".>"
	}
	n.denials.add(c.User, lackedRight{subject: inboxes, inbox: true}, time.Now())
}
