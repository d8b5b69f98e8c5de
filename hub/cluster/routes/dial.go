package routes

import (
	"context"
	cryptorand "crypto/rand"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"time"

	"petiole/hub/cluster/peering"
	"petiole/internal/base/retry"
)

// RouteNames lists the other nodes that the configured routes have reached so far. The result all
// reports whether every route has reached a node, which may be this one. A host name that resolves
// to several nodes never counts as reached.
func (m *Mesh) RouteNames() (names []string, all bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	all = true
	for _, r := range m.routes {
		if name := m.reached[r.Addr]; name == "" {
			all = false
		} else if name != m.o.Name {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), all
}

// SetRoutes replaces the configured routes of a started mesh. The node of a removed route stays
// connected as long as another route leads to it, or it is a member of the meta group.
func (m *Mesh) SetRoutes(routes []Route) {
	before, _ := m.RouteNames()
	m.mu.Lock()
	m.routes = slices.Clone(routes)
	m.mu.Unlock()
	for _, r := range routes {
		m.connect(r.Addr)
	}
	after, _ := m.RouteNames()
	if removed := slices.DeleteFunc(before, func(name string) bool { return slices.Contains(after, name) }); len(removed) > 0 {
		m.spawn(func() { m.prune(removed) })
	}
}

var errNewLogin = errors.New("the cluster's login has changed, so every node must log in again")

// SetLogin replaces [Options.User] and [Options.Password]. A new login ends all sessions. Discovered
// addresses are not dialled again until an admitted node announces them.
func (m *Mesh) SetLogin(user, password string) {
	m.mu.Lock()
	var ended []*node
	if revoked := m.endpoint.SetLogin(user, password); revoked {
		ended = sorted(m.nodes)
	}
	for _, n := range ended {
		m.unrouted[n.hello.Name] = time.Now()
	}
	m.mu.Unlock()
	for _, n := range ended {
		n.end(errNewLogin)
	}
}

// connect starts the goroutine that dials an address. If that goroutine is already running, connect
// signals to it that the address is still in use.
func (m *Mesh) connect(addr string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch named := m.dialled[addr]; {
	case m.closed || m.o.Listen == "":
	case named == nil:
		named = make(chan struct{}, 1)
		m.dialled[addr] = named
		m.wg.Go(func() {
			for again := true; again; again = !m.release(addr) {
				m.keepConnected(addr, named)
			}
		})
	case len(named) == 0:
		named <- struct{}{}
	}
}

// target returns how to dial an address, and whether it is a configured route.
func (m *Mesh) target(addr string) (to peering.Target, configured bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if i := slices.IndexFunc(m.routes, func(r Route) bool { return r.Addr == addr }); i >= 0 {
		return peering.Target{Route: m.routes[i]}, true
	}
	return peering.Discovered(addr, m.routes), false
}

// maxAbsence is the longest time for which an unreachable discovered address is still dialled while
// some configured route fails too.
const maxAbsence = 7 * 24 * time.Hour

// routeFails reports whether a configured route reaches no node.
func (m *Mesh) routeFails() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.ContainsFunc(m.routes, func(r Route) bool { return m.trouble[r.Addr] != "" })
}

// release records that the goroutine that dials an address is about to end. It reports false if
// connect has just been called for the address again; the goroutine must then continue.
func (m *Mesh) release(addr string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.dialled[addr]) > 0 && !m.closed {
		return false
	}
	delete(m.dialled, addr)
	delete(m.trouble, addr)
	if m.reached[addr] != m.o.Name {
		delete(m.reached, addr)
	}
	return true
}

// keepConnected dials an address, and redials whenever its node has disconnected. It gives up on a
// discovered address after Timing.Forget, unless a configured route is failing: the seed node that
// would announce the address again may be dead.
func (m *Mesh) keepConnected(addr string, named <-chan struct{}) {
	var logged time.Time
	for seen := time.Now(); ; {
		select {
		case <-named:
			seen = time.Now()
		default:
		}
		to, configured := m.target(addr)
		if !configured && m.isUnrouted(addr) {
			return
		}
		stale := !configured && time.Since(seen) > m.o.Timing.Forget
		if stale && (time.Since(seen) > maxAbsence || !m.routeFails()) {
			return
		}
		found, err := m.dial(to)
		if m.ctx.Err() != nil {
			return
		}
		if stale && err != nil {
			m.note(addr, "", nil) // clear the address's dial error, so that the status no longer lists the node as missing
			select {
			case <-named:
				seen = time.Now()
			case <-time.After(m.o.Timing.Silence):
			case <-m.ctx.Done():
			}
			continue
		}
		m.note(addr, found.name, err)
		pause := m.o.Timing.Pause(err)
		switch {
		case err != nil:
			if configured && time.Since(logged) > m.o.Timing.Forget {
				logged = time.Now()
				m.log.Warn("a node of the cluster is not connected", "addr", addr, "reason", err.Error(), "again_in", pause)
			}
		case configured && found.name == "": // the name resolves to several hosts; dial again later, because more of them may become reachable
			pause = m.o.Timing.Forget / 4
		case found.id != m.o.ID:
			if n := m.node(found.id); n != nil {
				n.await(m.ctx.Done())
			}
			seen, logged = time.Now(), time.Time{}
		case configured && peering.HasHostName(addr): // dial again later, because the name may resolve to more hosts by then
			pause = m.o.Timing.Forget
		default:
			return
		}
		if !retry.Sleep(m.ctx, pause) {
			return
		}
	}
}

// note records the outcome of dialling an address.
func (m *Mesh) note(addr, name string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil {
		m.trouble[addr] = err.Error()
		return
	}
	delete(m.trouble, addr)
	m.reached[addr] = name
}

// identity identifies the node at an address.
type identity struct{ id, name string }

// dial connects to all hosts that a target's address resolves to, and returns the identity of one
// of the nodes there, preferably not this node. The returned name is empty if there are several
// hosts.
func (m *Mesh) dial(to peering.Target) (found identity, err error) {
	addrs, err := m.resolve(to.Addr)
	for _, to.At = range addrs {
		at, failed := m.dialAt(to)
		_, refused := errors.AsType[*peering.Refusal](err)
		switch {
		case failed != nil:
			if !refused {
				err = failed
			}
		case oneHost(addrs):
			return at, nil
		case at.id != m.o.ID:
			found.id = at.id
			m.connect(to.At) // also dial this IP address on its own, so that it reconnects without waiting for the next DNS lookup
		}
	}
	if found.id != "" {
		return found, nil
	}
	return identity{id: m.o.ID}, err
}

// oneHost reports whether the addresses can all belong to one host, because there is at most one
// for each IP version.
func oneHost(addrs []string) bool {
	return len(addrs) < 2 || len(addrs) == 2 && strings.HasPrefix(addrs[0], "[") != strings.HasPrefix(addrs[1], "[")
}

// resolve returns the addresses that "host:port" stands for, in random order.
func (m *Mesh) resolve(addr string) ([]string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	if net.ParseIP(host) != nil {
		return []string{addr}, nil
	}
	ctx, cancel := context.WithTimeout(m.ctx, m.o.Timing.Handshake)
	defer cancel()
	hosts, err := m.endpoint.Network.LookupHost(ctx, host)
	hosts = slices.Compact(slices.Sorted(slices.Values(hosts)))
	for i := range hosts {
		hosts[i] = net.JoinHostPort(hosts[i], port)
	}
	rand.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
	return hosts, err
}

// dialAt opens all connections (lanes) of a session to the node at one address, unless there is
// already a session with that node.
func (m *Mesh) dialAt(to peering.Target) (identity, error) {
	session := cryptorand.Text()
	c, h, err := m.endpoint.Dial(m.ctx, to, m.hello(Control, session))
	if r, ok := errors.AsType[*peering.Refusal](err); ok && r.Code == codeConnected {
		return identity{r.ID, r.Name}, nil
	}
	if err != nil {
		return identity{}, err
	}
	h.Session = session
	n := newNode(m, h, c, &to)
	if err = m.join(n); err != nil {
		c.Close()
	} else {
		m.wg.Go(func() { n.serve(Control, c) })
		err = n.dialLanes()
	}
	if r, ok := errors.AsType[*peering.Refusal](err); ok && r.Code != "" || m.node(h.ID) != nil {
		err = nil // not an error: both nodes dialled at once, and the session that the other node dialled stays
	}
	return identity{h.ID, h.Name}, err
}

func (n *node) dialLanes() error {
	for lane := Control + 1; lane < lanes; lane++ {
		c, _, err := n.m.endpoint.Dial(n.ctx, *n.target, n.m.hello(lane, n.hello.Session))
		if err != nil {
			n.end(err)
			return err
		}
		n.attached[lane].Store(true)
		n.m.wg.Go(func() { n.serve(lane, c) })
	}
	return nil
}
