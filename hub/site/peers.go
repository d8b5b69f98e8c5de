package site

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
)

// peers is what the link leader has learned from heartbeats.
type peers struct {
	mu     sync.Mutex
	byName map[string]peer
}

type peer struct {
	heard      time.Time
	ahead      time.Duration // of the link leader's clock
	conditions health.List
	mqttLoss   *fleet.MQTTLoss
	logins     []logins.Login
	forgotten  []string                  // the addresses that the node has yet to forget
	since      map[health.Code]time.Time // when each kind began
}

func (p *peer) fresh() bool { return time.Since(p.heard) < staleAfter }

// note records a heartbeat, and returns the addresses that its node must forget.
func (ps *peers) note(name string, p peer) (forget []string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.byName == nil {
		ps.byName = map[string]peer{}
	}
	p.heard, p.since = time.Now(), map[health.Code]time.Time{}
	before := ps.byName[name]
	for _, c := range p.conditions {
		p.since[c.Code] = p.heard
		if before.fresh() {
			p.since[c.Code] = cmp.Or(before.since[c.Code], p.heard)
		}
	}
	for _, addr := range before.forgotten {
		p.forget(addr)
	}
	forget, p.forgotten = p.forgotten, nil
	ps.byName[name] = p
	return forget
}

// forget removes an address from the logins of the other nodes.
func (ps *peers) forget(addr string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for name, p := range ps.byName {
		p.forget(addr)
		ps.byName[name] = p
	}
}

// forget hides the closed logins from an address, until the node has learned of that.
func (p *peer) forget(addr string) {
	had := len(p.logins)
	p.logins = slices.DeleteFunc(p.logins, func(l logins.Login) bool { return l.Addr == addr && !l.Open })
	if len(p.logins) < had {
		p.forgotten = append(p.forgotten, addr)
	}
}

// clockOffset returns how far a node's clock is ahead, or 0 if that is unknown.
func (ps *peers) clockOffset(name string) time.Duration {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.byName[name].ahead
}

// addMQTTLoss adds the losses of the other nodes, also of those that have died since.
func (ps *peers) addMQTTLoss(sum *fleet.MQTTLoss) *fleet.MQTTLoss {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, p := range ps.byName {
		if p.mqttLoss.Recent(time.Now()) {
			sum = sum.Plus(p.mqttLoss)
		}
	}
	return sum
}

// logins returns the logins on the other nodes. The connections of a node that has died since are closed.
func (ps *peers) logins() (list []logins.Login) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, p := range ps.byName {
		for _, l := range p.logins {
			if !l.Open || p.fresh() {
				l.Seen = l.Seen.Add(-p.ahead)
				list = append(list, l)
			}
		}
	}
	return list
}

// addConditions returns list with the kinds of condition that fail only on other nodes. They must have lasted, because
// those of a node's start would arrive after their end.
func (ps *peers) addConditions(list health.List) health.List {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(ps.byName)) {
		if p, failing := ps.byName[name], list.Failing(); p.fresh() {
			news := func(c health.Condition) bool {
				return !failing.Has(c.Code) && p.heard.Sub(p.since[c.Code]) >= staleAfter
			}
			list = slices.Concat(list, p.conditions.Filter(news).About("node "+name))
		}
	}
	return list
}
