// Package devices is a hub's book of the edges that were let in by invitation: who they are,
// what they may do, who was shut out, and which invitations are open.
//
// What the book holds are entries of a key and a document. A change is a few of them, which
// its [Store] keeps all or none; in a cluster [Shared] does.
package devices

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"petiole/internal/invite"
	"petiole/sync/frame"
)

// Store keeps the book's entries.
type Store interface {
	// Load calls fn for each entry.
	Load(fn func(Entry)) error
	// Save makes changes, all or none, which are durable when it returns.
	Save(changes []Entry) error
}

// Registry is a hub's book of devices. All methods may be called from any goroutine.
type Registry struct {
	store   Store    // of a single hub
	replica *replica // of a node of a cluster
	now     func() time.Time
	writing sync.Mutex // held while a change is decided on and kept
	closed  bool       // guarded by writing
	state   atomic.Pointer[state]
}

// Open reads the book that store keeps.
func Open(store Store) (*Registry, error) {
	b := &Registry{store: store, now: time.Now}
	var all []Entry
	if err := store.Load(func(e Entry) { all = append(all, e) }); err != nil {
		return nil, fmt.Errorf("invited edges: %w", err)
	}
	s, err := emptyState().apply(all)
	if err != nil {
		return nil, fmt.Errorf("invited edges: %w", err)
	}
	b.state.Store(s)
	return b, nil
}

// Close waits for a change that is under way, and refuses others. Another book may be opened
// then: it would not know what this one still does. A shared book ignores Close.
func (b *Registry) Close() {
	b.writing.Lock()
	defer b.writing.Unlock()
	b.closed = true
}

// change keeps what decide returns, and has it count.
func (b *Registry) change(decide func(s *state, now time.Time) ([]Entry, error)) error {
	if b.replica != nil {
		return b.changeShared(context.Background(), decide)
	}
	b.writing.Lock()
	defer b.writing.Unlock()
	if b.closed {
		return ErrClosed
	}
	s := b.state.Load()
	changes, err := decide(s, b.now().Round(0))
	if err != nil || len(changes) == 0 {
		return err
	}
	next, err := s.apply(changes)
	if err != nil {
		return err
	}
	if err := b.store.Save(changes); err != nil {
		return fmt.Errorf("cannot save the change: %w", err)
	}
	b.state.Store(next)
	return nil
}

// Errors of changes. They are wrapped with the name, and what to do.
var (
	ErrName    = errors.New("is not a valid edge name")
	ErrTaken   = errors.New("already exists")
	ErrUnknown = errors.New("was never invited")
	ErrClosed  = errors.New("the hub is stopping or reloading its configuration: try again in a moment")
)

// maxName bounds the names of edges, in octets.
const maxName = 128

// CheckName says why a name cannot be an edge's.
func CheckName(name string) error {
	bad := strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar })
	if name == "" || len(name) > maxName || bad || strings.TrimSpace(name) != name {
		return fmt.Errorf("%q %w: use up to %d bytes of printable characters", name, ErrName, maxName)
	}
	return nil
}

// CheckNew says why an edge cannot be invited by a name.
func (b *Registry) CheckNew(name string) error { return b.state.Load().checkNew(name) }

func (s *state) checkNew(name string) error {
	if d, ok := s.devices[name]; ok && d.Revoked.IsZero() {
		return fmt.Errorf("edge %q %w, joined on %s: `hub edges replace` invites new hardware in its place, `hub edges revoke` shuts it out",
			name, ErrTaken, day(d.Joined))
	}
	return CheckName(name)
}

// Request is who is to be invited.
type Request struct {
	Name string
	Rights
	Valid time.Duration // for how long
}

// Invited is an invitation that was made.
type Invited struct {
	Name    string
	Secret  invite.Secret
	Expires time.Time
}

// Invite makes invitations, all or none. One for a name ends an earlier one for it.
func (b *Registry) Invite(requests ...Request) ([]Invited, error) {
	return b.invite(func(*state, time.Time) ([]Request, error) { return requests, nil })
}

// InviteMany invites n edges by names that nobody has and nobody is invited by: prefix, "-" and
// a number. It calls request for what each of them gets.
func (b *Registry) InviteMany(prefix string, n int, request func(name string) (Request, error)) ([]Invited, error) {
	return b.invite(func(s *state, now time.Time) ([]Request, error) {
		list := make([]Request, n)
		for i, name := range s.free(prefix, n, now) {
			var err error
			if list[i], err = request(name); err != nil {
				return nil, err
			}
		}
		return list, nil
	})
}

func (b *Registry) invite(whom func(*state, time.Time) ([]Request, error)) ([]Invited, error) {
	var made []Invited
	err := b.change(func(s *state, now time.Time) ([]Entry, error) {
		requests, err := whom(s, now)
		if err != nil {
			return nil, err
		}
		made = nil // of an attempt that met a conflict
		changes := s.forget(now)
		for _, r := range requests {
			if err := s.checkNew(r.Name); err != nil {
				return nil, err
			}
			i := Invited{r.Name, invite.NewSecret(), now.Add(r.Valid)}
			made = append(made, i)
			changes = append(changes, s.invite(invite.Hash(i.Secret.String()), Invitation{Name: r.Name, Rights: r.Rights, Made: now, Expires: i.Expires})...)
		}
		return changes, nil
	})
	return made, err
}

// Replace invites another device to take the name of an edge, which stays until then.
func (b *Registry) Replace(r Request) (Invited, error) {
	var made Invited
	err := b.change(func(s *state, now time.Time) ([]Entry, error) {
		if _, ok := s.devices[r.Name]; !ok {
			return nil, unknown(r.Name)
		}
		made = Invited{r.Name, invite.NewSecret(), now.Add(r.Valid)}
		return append(s.forget(now), s.invite(invite.Hash(made.Secret.String()), Invitation{Name: r.Name, Rights: r.Rights, Made: now, Expires: made.Expires})...), nil
	})
	return made, err
}

// Revoke shuts an edge out, and ends invitations for its name. Doing it again changes nothing.
func (b *Registry) Revoke(name string) error {
	return b.change(func(s *state, now time.Time) ([]Entry, error) {
		changes := s.withdraw(name, now)
		d, ok := s.devices[name]
		if ok && d.Revoked.IsZero() {
			d.Revoked = now
			changes = append(changes, entry(deviceKey+name, d))
		}
		if !ok && len(changes) == 0 {
			return nil, unknown(name)
		}
		return changes, nil
	})
}

func unknown(name string) error {
	return fmt.Errorf("edge %q %w: `hub edges` lists them all", name, ErrUnknown)
}

// Device returns the edge of that name, or an error that wraps [ErrUnknown].
func (b *Registry) Device(name string) (Device, error) {
	d, ok := b.state.Load().devices[name]
	if !ok {
		return d, unknown(name)
	}
	return d, nil
}

// List returns all devices by name.
func (b *Registry) List() []Device {
	return slices.SortedFunc(maps.Values(b.state.Load().devices), func(a, b Device) int { return cmp.Compare(a.Name, b.Name) })
}

// Unused returns the invitations that were neither used nor withdrawn, by name. Expired ones count
// until they are withdrawn or forgotten: their shop is still missing.
func (b *Registry) Unused() (list []Invitation) {
	s, now := b.state.Load(), b.now()
	for _, name := range slices.Sorted(maps.Keys(s.unused)) {
		var latest Invitation
		for _, hash := range s.unused[name] {
			if i := s.invitations[hash]; i.Made.After(latest.Made) {
				latest = i
			}
		}
		// Older versions left an expired invitation as it was when they made the next.
		if d := s.devices[name]; !d.Invited.After(latest.Made) && now.Sub(latest.Expires) <= invitationRetention {
			list = append(list, latest)
		}
	}
	return list
}

// Join has the device with a key use the invitation with a secret. The same device may do
// that again, for it may not have heard the answer.
func (b *Registry) Join(key, secret string) (*invite.Welcome, error) {
	hash := invite.Hash(secret)
	var w *invite.Welcome
	err := b.change(func(s *state, now time.Time) ([]Entry, error) {
		i, ok := s.invitations[hash]
		again := ok && !i.Used.IsZero() && i.Key == key && s.devices[i.Name].Key == key && s.devices[i.Name].Revoked.IsZero()
		if why := i.refusal(ok, now); why != "" && !again {
			return nil, &frame.Error{Code: frame.CodeAuth, Text: why}
		}
		w = &invite.Welcome{Name: i.Name, Exports: i.Exports, Time: now}
		if again {
			w.Exports = s.devices[i.Name].Exports // it may have been invited once more since
			return nil, nil
		}
		return s.join(hash, key, now), nil
	})
	if err != nil {
		return nil, err
	}
	return w, nil
}

// refusal says why an invitation lets nobody in; known: there is such an invitation.
func (i *Invitation) refusal(known bool, now time.Time) string {
	switch {
	case !known:
		return "the hub knows no such invitation: have a new one made there with `hub invite`"
	case !i.Used.IsZero():
		return fmt.Sprintf("the invitation of %q was used on %s, and works once: have a new one made at the hub, with `hub edges replace` if this device takes the place of that one", i.Name, day(i.Used))
	case !i.Withdrawn.IsZero() && i.Withdrawn.Before(i.Expires):
		return fmt.Sprintf("the invitation of %q was withdrawn on %s: use the one that was made later, or have a new one made with `hub invite`", i.Name, day(i.Withdrawn))
	case !now.Before(i.Expires) || !i.Withdrawn.IsZero():
		return fmt.Sprintf("the invitation of %q ended on %s, and the hub's clock says %s: have a new one made there with `hub invite`, or that clock set if it is wrong", i.Name, day(i.Expires), day(now))
	}
	return ""
}

// revokedRetry is how many seconds an edge that was shut out waits before it asks again: its line
// may be paid by the octet, and whoever lets it in again has it join, which links at once.
const revokedRetry = 3600

// Find returns the device that has a key. The error is what an edge is told that is not let in
// any more; with neither the key was never seen.
func (b *Registry) Find(key string) (*Device, error) {
	s := b.state.Load()
	d, ok := s.devices[s.names[key]]
	switch {
	case !ok:
		return nil, nil
	case d.Key != key:
		return nil, &frame.Error{Code: frame.CodeAuth, RetryAfter: revokedRetry, Text: fmt.Sprintf(
			"another device has taken the place of this one as %q on %s; what is stored here stays here", d.Name, day(d.Joined))}
	case !d.Revoked.IsZero():
		return nil, &frame.Error{Code: frame.CodeAuth, RetryAfter: revokedRetry, Text: fmt.Sprintf(
			"the hub has shut out this edge, %q, on %s; it goes on without, and keeps its messages. To let it in again, make an invitation at the hub with `hub invite`, and use it here with `edge join`", d.Name, day(d.Revoked))}
	}
	return &d, nil
}

// day writes a time for people far from each other.
func day(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 MST") }
