package names

import (
	"bytes"
	"container/list"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// sweepInterval is how often offline claims are checked for their end.
const sweepInterval = 10 * time.Second

type key struct{ account, name string }

// entryID identifies a claim by the source that the directory has it from, and its ID there.
type entryID struct {
	source ClaimOrigin
	id     string
}

type entry struct {
	Claim
	entryID
	seq     uint64    // the directory's sequence at the latest change
	changed time.Time // by this node's clock
	inFeed  *list.Element
	deleted bool   // kept so that other nodes learn of the deletion
	lease   *Lease // set while a connection of this node makes the claim
}

// Directory holds the claims that one node knows. It is safe for concurrent use.
type Directory struct {
	cluster string
	epoch   uint64       // distinguishes the sequences of this directory from those before a restart
	twice   atomic.Int64 // number of the names in the field contested that two clusters have invited

	mu        sync.Mutex
	entries   map[entryID]*entry
	byName    map[key][]*entry // without deleted entries
	contested map[key]bool     // names for which a claim gives way; true if two clusters have invited it
	touched   map[key]struct{} // names to judge when the change is complete
	invited   []string         // names that other clusters have given out or withdrawn in this change
	onInvited func(names []string)
	sweeper   *time.Timer
	closed    bool
	links     linkStates
	feed
	saver
}

// New returns an empty directory for a node of the named cluster.
func New(cluster string) *Directory {
	return &Directory{
		cluster: cluster, epoch: rand.Uint64() | 1, links: linkStates{uninvited: map[key]bool{}},
		entries: map[entryID]*entry{}, byName: map[key][]*entry{}, contested: map[key]bool{}, touched: map[key]struct{}{},
	}
}

// Cluster returns the name of this node's cluster.
func (d *Directory) Cluster() string { return d.cluster }

// Close saves the claims, and stops the timers.
func (d *Directory) Close() {
	d.mu.Lock()
	d.closed = true
	if d.sweeper != nil {
		d.sweeper.Stop()
	}
	d.mu.Unlock()
	d.flush()
}

// change runs fn under the lock. It then judges the names that fn has touched, and calls the
// watchers without the lock.
func (d *Directory) change(fn func()) {
	d.mu.Lock()
	fn()
	var calls []func()
	for k := range d.touched {
		calls = d.judge(k, calls)
	}
	if names, notify := d.invited, d.onInvited; len(names) > 0 && notify != nil {
		calls = append(calls, func() { notify(names) })
	}
	d.touched, d.invited = map[key]struct{}{}, nil
	d.prune()
	d.mu.Unlock()
	for _, call := range calls {
		call()
	}
}

// put adds or replaces a claim.
func (d *Directory) put(id entryID, c Claim) *entry {
	old := d.entries[id]
	if old != nil && !old.deleted && old.Claim == c {
		return old
	}
	if old != nil {
		d.remove(old)
		d.order.Remove(old.inFeed)
		d.tombstones--
	}
	e, k := &entry{Claim: c, entryID: id}, key{c.Account, c.Name}
	d.entries[id], d.byName[k] = e, append(d.byName[k], e)
	d.touch(e)
	if c.Offline && d.sweeper == nil && !d.closed {
		d.sweeper = time.AfterFunc(sweepInterval, d.sweep)
	}
	return e
}

func (d *Directory) remove(e *entry) {
	if e.deleted {
		return
	}
	k := key{e.Account, e.Name}
	d.byName[k] = slices.DeleteFunc(d.byName[k], func(other *entry) bool { return other == e })
	if len(d.byName[k]) == 0 {
		delete(d.byName, k)
	}
	e.deleted = true
	d.tombstones++
	d.touch(e)
}

func (d *Directory) touch(e *entry) {
	e.changed = time.Now()
	d.touched[key{e.Account, e.Name}] = struct{}{}
	if e.Kind == Invited && e.Cluster != d.cluster {
		d.invited = append(d.invited, e.Name)
	}
	d.noteLinks(e)
	d.publish(e)
	d.saveSoon(e)
}

// disconnect marks a claim as offline, or removes it if it means nothing without its connection.
func (d *Directory) disconnect(e *entry) {
	if e.Kind == Connection || e.Kind == Invitation || e.Kind == Invited && e.Cluster == d.cluster {
		d.remove(e)
		return
	}
	c := e.Claim
	c.goOffline()
	d.put(e.entryID, c)
}

// rival returns the earliest claim to which e gives way, or nil.
func (d *Directory) rival(e *entry) (rival *entry) {
	for _, a := range d.byName[key{e.Account, e.Name}] {
		if beats(&a.Claim, &e.Claim) && (rival == nil || earlier(&a.Claim, &rival.Claim)) {
			rival = a
		}
	}
	return rival
}

// judge updates the leases of a name, and appends the callbacks of those that have changed.
func (d *Directory) judge(k key, calls []func()) []func() {
	if d.contested[k] {
		d.twice.Add(-1)
	}
	delete(d.contested, k)
	for _, e := range d.byName[k] {
		var now *Claim
		if rival := d.rival(e); rival != nil {
			now = &rival.Claim
			d.contested[k] = d.contested[k] || e.Kind == Invited
		}
		if l := e.lease; l != nil && l.rival.Load() != now {
			l.rival.Store(now)
			if l.changed != nil {
				calls = append(calls, l.changed)
			}
		}
	}
	if d.contested[k] {
		d.twice.Add(1)
	}
	return calls
}

// sweep removes the offline claims that have ended.
func (d *Directory) sweep() {
	d.change(func() {
		d.sweeper = nil
		waiting := false
		for _, e := range d.entries {
			switch {
			case e.deleted || !e.Offline:
			case d.ended(e):
				d.remove(e)
			default:
				waiting = true
			}
		}
		if waiting && !d.closed {
			d.sweeper = time.AfterFunc(sweepInterval, d.sweep)
		}
	})
}

// ended reports whether an offline claim has been held long enough, or its edge has linked again and
// so has made the claims that it still wants.
func (d *Directory) ended(e *entry) bool {
	if e.Kind == Invited {
		return time.Since(e.changed) >= holdInvited
	}
	return time.Since(e.changed) >= Hold || slices.ContainsFunc(d.byName[key{e.Account, e.Holder}], func(c *entry) bool {
		return c.Kind == Connection && time.Since(c.changed) >= settle && time.Since(e.changed) >= settle
	})
}

// Lease is the claim of one connection to this node.
type Lease struct {
	d       *Directory
	id      entryID
	changed func()
	rival   atomic.Pointer[Claim]
}

// Acquire makes a claim for a connection. A holder that has made it before keeps its seniority.
// changed is called when [Lease.Rival] has changed, also before Acquire returns. It may be nil, and
// must not block or call the directory.
func (d *Directory) Acquire(c Claim, changed func()) *Lease {
	l := &Lease{d: d, changed: changed}
	c.Cluster, c.Since = d.cluster, time.Now().UnixNano()
	d.change(func() {
		for _, e := range d.byName[key{c.Account, c.Name}] {
			switch {
			case e.Holder != c.Holder || e.Kind != c.Kind:
			case c.Kind == Connection: // the clock of the previous node may be ahead
				c.Since = max(c.Since, e.Since+1)
			case e.Use == c.Use, c.Kind == Invited: // an invited edge has its rank from its join
				c.Since = min(c.Since, e.Since)
			}
		}
		// Each lease has its own entry, so that an old connection cannot end the claim of a new one.
		l.id = entryID{id: fmt.Sprintf("%x.%x", d.epoch, d.seq)}
		d.put(l.id, c).lease = l
		for _, e := range slices.Clone(d.byName[key{c.Account, c.Name}]) {
			if e.source == local && e.Offline && e.Holder == c.Holder && e.Use == c.Use {
				d.remove(e)
			}
		}
	})
	return l
}

// Rival returns the claim to which this one gives way, or nil if this one has the name. The caller
// must not modify it.
func (l *Lease) Rival() *Claim { return l.rival.Load() }

// Release gives up the name.
func (l *Lease) Release() { l.end(l.d.remove) }

// Disconnect says that the connection has ended. The claim lasts for [Hold].
func (l *Lease) Disconnect() { l.end(l.d.disconnect) }

func (l *Lease) end(how func(*entry)) {
	l.d.change(func() {
		if e := l.d.entries[l.id]; e != nil && e.lease == l {
			e.lease = nil
			how(e)
		}
	})
}

// SetInvited replaces the claims of this cluster's invited edges and open invitations.
func (d *Directory) SetInvited(claims []Claim) {
	d.change(func() { d.replace(registry, d.registryClaims(claims)) })
}

// ChangeInvited is like SetInvited, but replaces only the claims with these labels.
func (d *Directory) ChangeInvited(labels []string, claims []Claim) {
	next := d.registryClaims(claims)
	d.change(func() {
		for _, label := range labels {
			for _, kind := range []Kind{Invitation, Invited} {
				id := entryID{registry, registryID(kind, label)}
				if c, wanted := next[id.id]; wanted {
					d.put(id, c)
				} else if e := d.entries[id]; e != nil {
					d.remove(e)
				}
			}
		}
	})
}

// registryClaims returns the claims by ID.
func (d *Directory) registryClaims(claims []Claim) map[string]Claim {
	byID := make(map[string]Claim, len(claims))
	for _, c := range claims {
		c.Cluster = d.cluster
		byID[registryID(c.Kind, c.Label)] = c
	}
	return byID
}

func registryID(kind Kind, label string) string { return fmt.Sprint(kind, " ", label) }

// OnInvited sets the function that gets the names which other clusters have given out or withdrawn.
// It must not block. nil removes it.
func (d *Directory) OnInvited(fn func(names []string)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.onInvited = fn
}

// Invited reports whether an invited edge of any cluster has the name.
func (d *Directory) Invited(account, name string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.byName[key{account, name}], func(e *entry) bool { return e.Kind == Invited })
}

// InvitedElsewhere returns the other cluster that has given out the name which c wants, or "". An
// unreachable cluster does not count, so that its shops can be invited again.
func (d *Directory) InvitedElsewhere(c Claim) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, e := range d.byName[key{c.Account, c.Name}] {
		if d.givenElsewhere(e) && (e.Label == c.Label || e.Use|c.Use != 0) {
			return e.Cluster
		}
	}
	return ""
}

// LinkedElsewhere reports whether another cluster has a Connection claim on the name that stands for a device.
func (d *Directory) LinkedElsewhere(account, device string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.byName[key{account, device}], func(e *entry) bool {
		return e.Kind == Connection && !e.Offline && e.Cluster != d.cluster
	})
}

// Elsewhere returns the invited edges and open invitations of the other clusters that are reachable.
func (d *Directory) Elsewhere() (list []Claim) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, e := range d.entries {
		if d.givenElsewhere(e) {
			list = append(list, e.Claim)
		}
	}
	return list
}

func (d *Directory) givenElsewhere(e *entry) bool {
	given := e.Kind == Invited || e.Kind == Invitation && time.Now().UnixNano() < e.Until
	return given && !e.deleted && !e.Offline && e.Cluster != d.cluster
}

// Foreign reports whether a message from another cluster names a shop that two clusters have invited,
// and is not for this cluster's. A cluster's messages are for its own shop, or else for the earliest.
func (d *Directory) Foreign(account, from string, subject []byte) bool {
	if d.twice.Load() == 0 {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for token := range bytes.SplitSeq(subject, []byte(".")) {
		k := key{account, string(token)}
		if d.contested[k] && slices.ContainsFunc(d.byName[k], func(e *entry) bool {
			return e.Kind == Invited && (e.Cluster == from || e.Cluster == d.cluster && d.rival(e) != nil)
		}) {
			return true
		}
	}
	return false
}

// Conflicts describes the names that two holders want, if one of them belongs to this cluster.
func (d *Directory) Conflicts() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	texts := map[string]struct{}{}
	for k := range d.contested {
		for _, e := range d.byName[k] {
			rival := d.rival(e)
			if rival != nil && e.Kind != Connection && !e.Offline && (e.Cluster == d.cluster || rival.Cluster == d.cluster) {
				texts[conflict(&rival.Claim, &e.Claim, d.cluster)] = struct{}{}
			}
		}
	}
	return slices.Sorted(maps.Keys(texts))
}
