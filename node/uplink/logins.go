package uplink

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/config"
	"petiole/internal/fleet/logins"
	"petiole/node"
	"petiole/sync/plans"
	"petiole/sync/session"
)

// usageEvery is how often an edge with planned users looks at how its clients log in. Only a change goes to the hub.
const usageEvery = 2 * time.Second

// knownClients shares the node's known clients with the hub, while one link runs.
type knownClients struct {
	node    *node.Node
	service *plans.Edge
	home    Home // nil outside a cluster
	consent bool // without it, nothing is shared

	handover atomic.Pointer[logins.Handover] // the hub's latest, until it is taken

	mu        sync.Mutex // orders the reports
	inherited string
}

func (u *Uplink) newKnownClients(c *config.Config, home Home) *knownClients {
	return &knownClients{node: u.node, service: &u.plans.service, home: home, consent: c.Link.Clients}
}

func (k *knownClients) attach(s *session.Session) {
	if k.consent {
		plans.AttachKnown(s, k)
	}
}

// Inherit implements [plans.KnownClients].
func (k *knownClients) Inherit(h *logins.Handover) { k.handover.Store(h) }

// Forget implements [plans.KnownClients].
func (k *knownClients) Forget(addr string) logins.ForgetResult {
	k.report() // a waiting handover may have the address
	result := logins.AtAddress(k.logins(time.Now()), addr)
	if result.Connected {
		return result
	}
	k.node.ForgetLogins(addr)
	if k.home != nil {
		k.home.ForgetLogins(addr)
	}
	k.report()
	return result
}

func (k *knownClients) logins(now time.Time) []logins.Login {
	all := k.node.Logins(now)
	if k.home != nil {
		all = append(all, k.home.OtherLogins()...)
	}
	return all
}

// report takes a waiting handover, and sends a changed usage.
func (k *knownClients) report() {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	if h := k.handover.Swap(nil); h != nil {
		k.node.InheritLogins(h.Usage.Logins(now))
		k.inherited = h.From
	}
	usage := logins.Summarise(k.logins(now), now)
	usage.Inherited = k.inherited
	k.service.SetUsage(usage)
}

// start keeps the hub informed of how the clients log in, until stop is called.
func (k *knownClients) start() (stop func()) {
	if !k.consent {
		k.service.SetUsage(nil)
		return func() {}
	}
	k.report()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for retry.Sleep(ctx, usageEvery) {
			k.report()
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}
