// Package known remembers the clients that have logged in, to notice when one of them is locked out.
// Counting failures would miss that, because client libraries give up after a few.
//
// The package has no clock and does no I/O.
package known

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// grace is how long a refused client has to log in again before it counts as locked out.
	grace = 30 * time.Second
	// retention is how long a client stays known after its last day. It covers one that comes weekly.
	retention  = 8 * day
	day        = 24 * time.Hour
	maxClients = 1024
)

// Client identifies a client across its connections.
type Client struct {
	IP   string `json:"ip"`             // empty within the process
	User string `json:"user,omitempty"` // as the client presents it; empty for a token, a certificate or no login
}

// Way says how a client has logged in.
type Way struct {
	Password string `json:"password_name,omitempty"` // empty unless its user has named passwords
	Type     string `json:"type,omitempty"`          // of the connection
	Plain    bool   `json:"plain,omitempty"`         // at MQTT's second port
}

// port returns the part of the way that names a port.
func (w Way) port() Way { return Way{Type: w.Type, Plain: w.Plain} }

// Record is the stored state of a client.
type Record struct {
	Client
	Way // of the last login
	// Seen is when the client was last connected, or tried to connect.
	Seen time.Time `json:"seen"`
	// Refused is the time of the first refusal since the last login, or zero.
	Refused time.Time `json:"refused,omitzero"`
	// Unprobed says that nothing at the address checked the port while the client worked. Only then do hang-ups count.
	Unprobed bool `json:"unprobed,omitempty"`
}

// Lockout describes a client that no longer gets in, since its time Refused.
type Lockout struct {
	Record
	// Shared says that another client with the same address and user does get in.
	Shared bool
}

type entry struct {
	Record
	connections int
	ways        map[Way]int     // the connections, by their way; devices behind one router may differ
	logins      uint64          // since the start
	ports       map[Way]portUse // by [Way.port]
	proven      bool            // it has logged in under the server's present settings
	refusals    refusals
	handshakes  streak // the failed ones since the last login
	clientID    string // MQTT's, at the last login since the start
}

// portUse says when a client has last used one of the ports.
type portUse struct {
	seen    time.Time
	present bool // it has logged in there since the start
}

func newEntry() *entry { return &entry{ports: map[Way]portUse{}} }

// connectedAt reports whether the client has a connection at the port.
func (e *entry) connectedAt(port Way) bool {
	for w := range e.ways {
		if w.port() == port {
			return true
		}
	}
	return false
}

func (e *entry) count(w Way, n int) {
	if e.ways == nil {
		e.ways = map[Way]int{}
	}
	e.connections += n
	e.ways[w] += n
	if e.ways[w] == 0 {
		delete(e.ways, w)
	}
}

func (e *entry) refuse(now time.Time) {
	e.Seen = now
	if e.Refused.IsZero() {
		e.Refused = now
	}
}

// Table holds the known clients. It is safe for concurrent use.
type Table struct {
	mu      sync.Mutex
	clients map[Client]*entry
	hangUps map[string]hangUps // by address
}

// New returns a table with the result of an earlier [Table.Records].
func New(records []Record) *Table {
	t := &Table{clients: map[Client]*entry{}, hangUps: map[string]hangUps{}}
	t.Inherit(records)
	return t
}

// Inherit adds the clients that the table lacks, while it has room. Further records of a client name its other ports.
func (t *Table) Inherit(records []Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range records {
		if t.clients[r.Client] == nil && len(t.clients) < maxClients {
			t.clients[r.Client] = newEntry()
			t.clients[r.Client].Record = r
		}
		if e := t.clients[r.Client]; e != nil && e.ports[r.port()].seen.IsZero() {
			e.ports[r.port()] = portUse{seen: r.Seen}
		}
	}
}

// Forget removes the clients at an address, except those that are connected.
func (t *Table) Forget(ip string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.clients, func(c Client, e *entry) bool { return c.IP == ip && e.connections == 0 })
}

// LoggedIn records a login, and reports whether the table had room. If so, the caller must call
// [Table.Left] or [Table.Expelled] when the connection ends.
func (t *Table) LoggedIn(c Client, w Way, with Credentials, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if nameless := t.clients[Client{IP: c.IP}]; nameless != nil && c.User != "" { // the device has got a user name
		nameless.Refused = time.Time{}
		delete(nameless.ports, w.port())
		if nameless.connections == 0 && len(nameless.ports) == 0 {
			delete(t.clients, nameless.Client)
		}
	}
	e := t.clients[c]
	if e == nil {
		if len(t.clients) >= maxClients && !t.evict() {
			return false
		}
		e = newEntry()
		t.clients[c] = e
	}
	e.Record = Record{Client: c, Way: w, Seen: now, Unprobed: !t.probed(c.IP, now)}
	e.logins++
	e.ports[w.port()] = portUse{now, true}
	e.proven = true
	e.handshakes = streak{}
	e.refusals.loggedIn(with)
	e.count(w, 1)
	return true
}

// Identified records the MQTT client ID of a login. If another user has last sent that ID from the same address,
// and is not connected, then the device has got a new user, and the table forgets the old one.
func (t *Table) Identified(c Client, clientID string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for other, e := range t.clients {
		sameDevice := other.IP == c.IP && e.clientID == clientID
		switch {
		case other == c:
			e.clientID = clientID
		case sameDevice && e.connections == 0:
			delete(t.clients, other)
		}
	}
}

// Renamed records that a connection's login now counts as another way.
func (t *Table) Renamed(c Client, from, to Way) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.clients[c]
	if e == nil { // the connection has just ended
		return
	}
	e.count(from, -1)
	e.count(to, 1)
	if e.Way == from {
		e.Way = to
	}
}

// evict removes the client that has been away longest. It reports false if all are connected or refused.
func (t *Table) evict() bool {
	var oldest *entry
	for _, e := range t.clients {
		away := e.connections == 0 && e.Refused.IsZero()
		if away && (oldest == nil || e.Seen.Before(oldest.Seen)) {
			oldest = e
		}
	}
	if oldest != nil {
		delete(t.clients, oldest.Client)
	}
	return oldest != nil
}

// Left records the end of a connection.
func (t *Table) Left(c Client, w Way, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.clients[c]
	e.Seen, e.ports[w.port()] = now, portUse{now, true}
	e.count(w, -1)
	if e.connections == 0 && e.refusals.precede(now) {
		e.refuse(now)
	}
}

// Expelled records that the server has ended a connection, because its login is no longer valid.
func (t *Table) Expelled(c Client, w Way, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.clients[c]
	e.count(w, -1)
	e.refuse(now)
}

// LockedOut returns the clients that have not logged in soon after a refusal, or that keep being refused beside a
// working one. The latest come first.
func (t *Table) LockedOut(now time.Time) (list []Lockout) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.clients {
		l := Lockout{Record: e.Record}
		if since := e.refusals.persistSince(now); !since.IsZero() {
			l.Refused, l.Shared = since, true
		}
		if !l.Refused.IsZero() && now.Sub(l.Refused).Abs() >= grace { // the clock may have gone back
			list = append(list, l)
		}
	}
	slices.SortFunc(list, func(a, b Lockout) int {
		return cmp.Or(b.Refused.Compare(a.Refused), byClient(a.Record, b.Record))
	})
	return list
}

// Absent returns the clients that have used a matching port, but not since the start, by address.
func (t *Table) Absent(match func(Client, Way) bool) (list []Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.clients {
		for port, use := range e.ports {
			if !use.present && match(e.Client, port) {
				list = append(list, e.Record)
				break
			}
		}
	}
	slices.SortFunc(list, byClient)
	return list
}

// Logins returns each named client's last login, unless it has been refused since, and those of its open connections.
func (t *Table) Logins(now time.Time) (last, open []Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.clients {
		if e.User == "" {
			continue
		}
		r := e.Record
		if e.connections > 0 {
			r.Seen = now
		}
		if r.Refused.IsZero() {
			last = append(last, r)
		}
		for r.Way = range e.ways {
			open = append(open, r)
		}
	}
	return last, open
}

// Expire forgets the clients that have stayed away. It keeps refused ones unless they are settled, as by an
// operator's acknowledgement. Call it every few minutes.
func (t *Table) Expire(now time.Time, settled func(Record) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	expired := func(seen time.Time) bool { return now.Sub(seen.Truncate(day)) > day+retention }
	maps.DeleteFunc(t.clients, func(_ Client, e *entry) bool {
		maps.DeleteFunc(e.ports, func(port Way, use portUse) bool { return port != e.port() && !e.connectedAt(port) && expired(use.seen) })
		gone := e.connections == 0 && expired(e.Seen)
		return gone && (e.Refused.IsZero() || settled(e.Record))
	})
	t.expireProbes(now)
}

// Records returns the state to store. Seen has only the day, so that the state rarely changes. A client's record is
// followed by one for each of its other ports.
func (t *Table) Records(now time.Time) (list []Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.clients {
		r := e.Record
		if e.connections > 0 {
			r.Seen = now
		}
		r.Seen, r.Refused = r.Seen.Truncate(day).UTC(), r.Refused.UTC()
		list = append(list, r)
		list = append(list, e.otherPorts(now)...)
	}
	slices.SortStableFunc(list, byClient)
	return list
}

func (e *entry) otherPorts(now time.Time) (list []Record) {
	for port, use := range e.ports {
		if e.connectedAt(port) {
			use.seen = now
		}
		if port != e.port() {
			list = append(list, Record{Client: e.Client, Way: port, Seen: use.seen.Truncate(day).UTC()})
		}
	}
	slices.SortFunc(list, func(a, b Record) int { return cmp.Compare(fmt.Sprint(a.Way), fmt.Sprint(b.Way)) })
	return list
}

func byClient(a, b Record) int { return cmp.Or(cmp.Compare(a.IP, b.IP), cmp.Compare(a.User, b.User)) }
