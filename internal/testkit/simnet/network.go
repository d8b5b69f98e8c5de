// Package simnet is an in-memory network for tests in a testing/synctest bubble. It opens no
// socket and leaves no goroutine.
//
// Connections behave like TCP's: they are ordered, buffered and lose nothing until they end. A cut
// holds data back, and delivers it when the link heals. Hosts are addressed by name or IP address.
// They also have unix and UDP sockets, and a [Line] between them may be slow or lose packets.
//
// A bubble's clock stands still while a goroutine waits for a mutex. Code under test must not hold
// a contended mutex during a Read or Write that blocks.
package simnet

import (
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

// Network connects hosts. Its methods are safe for concurrent use, and name hosts as [Network.Host] does.
type Network struct {
	mu      sync.Mutex       // guards the network and all its hosts, listeners and connections
	hosts   map[string]*Host // the current Host of each machine, by name and by IP address
	aliases map[string][]string
	links   map[route]*link
	conns   map[*conn]struct{}
	delay   time.Duration
	change  signal // wakes the goroutines that wait in Dial when the network changes
}

type route struct{ from, to string }

// link holds the state of the traffic from one host to another.
type link struct {
	cut     bool
	delay   time.Duration
	written int64

	line   Line
	random *rand.Rand // decides which packets are lost
	free   time.Time  // when the line will have sent all queued packets
	wire   int64
}

// New returns a network without hosts or delay. Call it inside the bubble.
func New() *Network {
	return &Network{hosts: map[string]*Host{}, aliases: map[string][]string{}, links: map[route]*link{}, conns: map[*conn]struct{}{}}
}

// Host returns the named host. If the name is new or its host has died, it boots a new one. A
// rebooted host has the same IP address as before.
func (n *Network) Host(name string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	old := n.hosts[name]
	if old != nil && !old.dead {
		return old
	}
	number := len(n.hosts)/2 + 1
	h := &Host{net: n, name: name, ip: net.IPv4(198, 18, byte(number>>8), byte(number)), listeners: map[int]*listener{}, sockets: map[int]*socket{}, unix: map[string]*listener{}}
	if old != nil {
		h.ip = old.ip
	}
	n.hosts[name], n.hosts[h.ip.String()] = h, h
	n.wakeLocked()
	return h
}

// SetDelay sets the one-way delay between any two different hosts.
func (n *Network) SetDelay(d time.Duration) { n.update(func() { n.delay = d }) }

// Slow sets an extra delay in one direction.
func (n *Network) Slow(from, to string, d time.Duration) {
	n.update(func() { n.linkLocked(from, to).delay = d })
}

// Cut stops traffic in one direction. New connections need both directions.
func (n *Network) Cut(from, to string) { n.update(func() { n.linkLocked(from, to).cut = true }) }

// Repair restores the traffic in one direction that [Network.Cut] has stopped.
func (n *Network) Repair(from, to string) { n.update(func() { n.linkLocked(from, to).cut = false }) }

// Partition cuts both directions between each host of a and each host of b.
func (n *Network) Partition(a, b []string) {
	n.update(func() {
		for _, x := range a {
			for _, y := range b {
				n.linkLocked(x, y).cut, n.linkLocked(y, x).cut = true, true
			}
		}
	})
}

// Heal restores all traffic that Cut or Partition has stopped, and removes the delays set by Slow.
func (n *Network) Heal() {
	n.update(func() {
		for _, l := range n.links {
			l.cut, l.delay = false, 0
		}
	})
}

// Reset resets all connections between two hosts, as a firewall does. Unread data is lost.
func (n *Network) Reset(a, b string) {
	n.update(func() {
		for c := range n.conns {
			if c.host.name == a && c.peer.host.name == b {
				c.reset, c.peer.reset = true, true
			}
		}
	})
}

// Bytes returns the number of bytes that one host has written to another.
func (n *Network) Bytes(from, to string) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.linkLocked(from, to).written
}

func (n *Network) linkLocked(from, to string) *link {
	l := n.links[route{from, to}]
	if l == nil {
		l = new(link)
		n.links[route{from, to}] = l
	}
	return l
}

func (n *Network) delayLocked(from, to string) time.Duration {
	if from == to {
		return 0
	}
	return n.delay + n.linkLocked(from, to).delay
}

// update changes the network and wakes all waiting goroutines.
func (n *Network) update(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
	n.wakeLocked()
}

func (n *Network) wakeLocked() {
	n.change.fire()
	for c := range n.conns {
		c.readable.fire()
		c.writable.fire()
	}
}

// signal is a condition variable with a timeout.
type signal struct{ fired chan struct{} }

func (s *signal) fire() {
	if s.fired != nil {
		close(s.fired)
		s.fired = nil
	}
}

// wait unlocks mu and blocks until the signal fires, the deadline passes, or done is closed. The
// deadline is the argument until, where zero means none. done may be nil.
func (s *signal) wait(mu *sync.Mutex, until time.Time, done <-chan struct{}) {
	if s.fired == nil {
		s.fired = make(chan struct{})
	}
	fired := s.fired
	mu.Unlock()
	defer mu.Lock()
	var timeout <-chan time.Time
	if !until.IsZero() {
		t := time.NewTimer(time.Until(until))
		defer t.Stop()
		timeout = t.C
	}
	select {
	case <-fired:
	case <-timeout:
	case <-done:
	}
}

// passed reports whether t is not zero and has been reached.
func passed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }
