// Package registry is a hub's registry of invited edges: their keys, their rights, which of them are
// revoked, and the open invitations.
//
// The registry is stored as key-value entries. A change writes a few entries atomically, to a
// [Store] on a single hub and to a [Shared] in a cluster.
package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"petiole/internal/base/health"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/names"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/lifecycle"
	"petiole/node/ops/admin"
	"petiole/sync/frame"
)

// Store persists the registry's entries.
type Store interface {
	// Load calls fn for each entry.
	Load(fn func(Entry)) error
	// Save applies the changes atomically. They are durable when it returns.
	Save(changes []Entry) error
}

// Registry says who may link: it holds a hub's invited devices, its invitations and their plans. It is safe for
// concurrent use.
//
// Readers get an immutable state, and take no lock. A change is computed from the latest state, and readers see it only
// after it is saved. A single hub saves to its meta database. In a cluster the registry is a part of the meta state, and
// a change that has lost the race for it is computed again.
//
// Operators' commands change it, and so do an edge's join and its hello. What edges report belongs to the tracker.
type Registry struct {
	store   Store            // set on a single hub
	replica *replica         // set in a cluster
	names   *names.Directory // nil before Announce
	now     func() time.Time
	writing lifecycle.Lock // held while a change of the registry is computed and saved
	closed  bool           // guarded by writing
	state   atomic.Pointer[state]
	hellos  helloBatch
}

// Open reads the registry from store.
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

// Close waits for a change in progress, and refuses later ones. The caller may then open another
// registry on the store without missing a change. Close does nothing on the registry of a cluster's
// node.
func (r *Registry) Close() {
	r.writing.Lock()
	defer r.writing.Unlock()
	r.closed = true
}

// change calls decide to compute the entries to write, saves them, and then applies them to the
// in-memory state.
func (r *Registry) change(decide func(s *state, now time.Time) ([]Entry, error)) error {
	if r.replica != nil {
		return r.changeShared(context.Background(), decide)
	}
	r.writing.Lock()
	defer r.writing.Unlock()
	if r.closed {
		return ErrClosed
	}
	s := r.state.Load()
	changes, err := decide(s, r.now().Round(0))
	if err != nil || len(changes) == 0 {
		return err
	}
	next, err := s.apply(changes)
	if err != nil {
		return err
	}
	if err := r.store.Save(changes); err != nil {
		return fmt.Errorf("cannot save the change: %w", err)
	}
	r.setState(next)
	return nil
}

// These errors are returned by the methods that change the registry. They are wrapped with the
// edge's name and a remedy.
var (
	ErrName    = errors.New("is not a valid edge name")
	ErrTaken   = errors.New("already exists")
	ErrUnknown = errors.New("was never invited")
	ErrClosed  = errors.New("the hub is stopping or reloading its configuration: try again in a moment")
)

// maxName is the maximum length of an edge's name, in bytes.
const maxName = 128

// CheckName returns an error if name is not a valid edge name.
func CheckName(name string) error {
	bad := strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar })
	if name == "" || len(name) > maxName || bad || strings.TrimSpace(name) != name {
		return fmt.Errorf("%q %w: use up to %d bytes of printable characters", name, ErrName, maxName)
	}
	return nil
}

// CheckNew returns an error if name is invalid, or belongs to an edge that is not revoked.
func (r *Registry) CheckNew(name string) error { return r.state.Load().checkNew(name) }

func (s *state) checkNew(name string) error {
	if d, ok := s.devices.lookup(name); ok && d.Revoked.IsZero() {
		return fmt.Errorf("edge %q %w, joined on %s: `hub edges replace` invites new hardware in its place, `hub edges revoke` shuts it out",
			name, ErrTaken, day(d.Joined))
	}
	return CheckName(name)
}

// Request describes an edge to invite.
type Request struct {
	Name string
	Rights
	Valid time.Duration // how long the invitation is valid
	// UniqueToken makes the invitation fail if another edge in the account has a name that gives
	// the same subject token for the placeholder {name}. It also fails if the rights of either
	// edge use that token.
	UniqueToken bool
	Unlinked    bool         // as in [Invitation]
	Retirement  Retirement   // likewise
	By          admin.Caller // for the history
	Review      Review       // the same for all requests of a call
}

// Invited describes a new invitation, including its secret.
type Invited struct {
	Name    string
	Secret  invite.Secret
	Expires time.Time
}

// Invite creates the requested invitations atomically. Each new invitation withdraws earlier ones
// for the same edge name.
func (r *Registry) Invite(requests ...Request) ([]Invited, error) {
	return r.invite(func(*state, time.Time) ([]Request, error) { return requests, nil })
}

// InviteMany invites n edges under unused names of the form prefix-N. It calls request for each
// name to get the edge's rights.
func (r *Registry) InviteMany(prefix string, n int, request func(name string) (Request, error)) ([]Invited, error) {
	return r.invite(func(s *state, now time.Time) ([]Request, error) {
		list := make([]Request, 0, n)
		for k := 1; len(list) < n; k++ {
			name := fmt.Sprintf("%s-%d", prefix, k)
			if s.inUse(name, now) {
				continue
			}
			req, err := request(name)
			if err != nil {
				return nil, err
			}
			if r.checkElsewhere(&req) == nil {
				list = append(list, req)
			}
		}
		return list, nil
	})
}

func (r *Registry) invite(whom func(*state, time.Time) ([]Request, error)) ([]Invited, error) {
	var made []Invited
	err := r.change(func(s *state, now time.Time) ([]Entry, error) {
		requests, err := whom(s, now)
		if err != nil {
			return nil, err
		}
		for _, req := range requests {
			if err := cmp.Or(s.checkNew(req.Name), r.checkElsewhere(&req)); err != nil {
				return nil, err
			}
		}
		var changes []Entry
		changes, made, err = r.newInvitations(s, now, "invite", requests...)
		return changes, err
	})
	return made, err
}

// Replace invites another device to take over an edge's name. The current device stays valid until
// the new one joins.
func (r *Registry) Replace(req Request) (Invited, error) {
	var made Invited
	err := r.change(func(s *state, now time.Time) ([]Entry, error) {
		d, ok := s.devices.lookup(req.Name)
		if !ok {
			return nil, unknown(req.Name)
		}
		if err := r.checkRetirement(&d, req.Retirement, now); err != nil {
			return nil, err
		}
		changes, list, err := r.newInvitations(s, now, "replace", req)
		if err == nil {
			made = list[0]
		}
		return changes, err
	})
	return made, err
}

// Revoke bans an edge, ends its collection, and withdraws the invitations for its name. It is idempotent.
// It keeps the sign-off unless that is zero.
func (r *Registry) Revoke(name string, by admin.Caller, signOff DeviceSignOff) error {
	return r.change(func(s *state, now time.Time) ([]Entry, error) {
		changes := s.withdraw(name, now)
		event := Event{By: by, Command: "revoke"}
		if len(changes) > 0 {
			event.add(name, "- invitation")
		}
		d, ok := s.devices.lookup(name)
		changed := d.endCollection(&event, now)
		if ok && d.Revoked.IsZero() {
			event.add(name, "- device "+d.Key)
			d.Revoked, changed = now, true
		}
		if how := (Retirement{SignOff: signOff}); ok && signOff.Key != "" {
			if err := r.checkRetirement(&d, how, now); err != nil {
				return nil, err
			}
			event.add(name, how.lines()...)
			d.SignOff, changed = signOff, true
		}
		if changed {
			changes = append(changes, entry(deviceKey+name, d))
		}
		if !ok && len(changes) == 0 {
			return nil, unknown(name)
		}
		if len(changes) > 0 {
			changes = append(changes, s.record(now, event)...)
		}
		return changes, nil
	})
}

func unknown(name string) error {
	return fmt.Errorf("edge %q %w: `hub edges` lists them all", name, ErrUnknown)
}

// Device returns the edge of that name, or an error that wraps [ErrUnknown].
func (r *Registry) Device(name string) (Device, error) {
	d, ok := r.state.Load().devices.lookup(name)
	if !ok {
		return d, unknown(name)
	}
	return d, nil
}

// Records returns all devices, sorted by name. The registry shares them, so the caller must not change them.
func (r *Registry) Records() []*Device {
	return slices.Collect(r.state.Load().devices.records.Values(""))
}

// List returns copies of all devices, sorted by name.
func (r *Registry) List() []Device {
	records := r.Records()
	list := slices.Grow([]Device(nil), len(records)) // a Device is too large for a list that grows
	for _, d := range records {
		list = append(list, *d)
	}
	return list
}

// Unused returns the invitations that were neither used nor withdrawn, sorted by name. It includes
// expired invitations until they are withdrawn or pruned, because the invited edge has still not
// joined.
func (r *Registry) Unused() (list []Invitation) {
	s, now := r.state.Load(), r.now()
	for name, hashes := range s.unused.all() {
		var latest Invitation
		for _, hash := range hashes {
			if i := s.invitations.get(hash); i.Made.After(latest.Made) {
				latest = i
			}
		}
		// Skip an unused invitation if the device has already joined with a newer one. Such
		// leftovers are in registries from a time when an expired invitation outlasted the next one.
		if d := s.devices.get(name); !d.Invited.After(latest.Made) && now.Sub(latest.Expires) <= invitationRetention {
			list = append(list, latest)
		}
	}
	return list
}

// Join redeems the invitation with this secret for the device with this key. The same device may
// repeat the call, because the response may have been lost.
func (r *Registry) Join(key, secret string) (*invite.Welcome, error) {
	return r.join(key, secret, false)
}

func (r *Registry) join(key, secret string, site bool) (*invite.Welcome, error) {
	hash := invite.Hash(secret)
	var w *invite.Welcome
	err := r.change(func(s *state, now time.Time) ([]Entry, error) {
		i, ok := s.invitations.lookup(hash)
		usedByKey := ok && !i.Used.IsZero() && i.Key == key
		again := usedByKey && s.devices.get(i.Name).Key == key && s.devices.get(i.Name).Revoked.IsZero()
		if why := i.refusal(ok, now); why != "" && !again {
			return nil, &frame.Error{Code: frame.CodeAuth, Text: why}
		}
		if err := s.checkSameName(key, i.Name); err != nil {
			return nil, err
		}
		if again {
			i.Rights = s.devices.get(i.Name).Rights // a repeated join gets the device's current rights, which may have changed since the first one
		}
		w = &invite.Welcome{Name: i.Name, Exports: i.Exports, Time: now, Plan: string(i.Encode())}
		clients := i.Clients.Following(s.removedFromGroup(Target{Name: i.Name, Rights: i.Rights}))
		removed, removals := s.removed.after(i.Name, s.devices.get(i.Name).Clients, clients)
		w.Clients = i.Clients.Following(removed).WithHashes(i.Name, s.secrets).Encode()
		if token := i.TokenOf(i.Name); token != i.Name && i.UsesToken(i.Name) {
			w.NameToken = token
		}
		if again {
			return nil, nil
		}
		return append(s.join(hash, key, true, site, now), removals...), nil
	})
	if err != nil {
		return nil, err
	}
	return w, nil
}

// checkSameName refuses a second name for a store, whose messages would be booked to another shop. A machine that
// claims the name already, and is refused for that, may take it. Otherwise its conflict could not end.
func (s *state) checkSameName(key, name string) error {
	holder, known := s.deviceOf(key)
	_, claims := s.strays[Stray{Code: health.NameConflict, Key: key, Name: name}.id()]
	if !known || holder.Name == name || claims {
		return nil
	}
	remedy := "stop the edge, and run `edge storage reset`"
	if holder.Site {
		remedy = "start it on an empty store_dir"
	}
	return &frame.Error{Code: frame.CodeAuth, Text: fmt.Sprintf(
		"this computer has the store of %q, but the token is for %q. Nothing has changed, and the token is still valid. If this computer is to become %[2]q, first %[3]s",
		holder.Name, name, remedy)}
}

// refusal returns the reason why an invitation cannot be used, or "". known is false if there is no
// such invitation.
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

// revokedRetry is how many seconds a revoked edge waits before it tries to connect again. The wait
// is long because the edge's connection may be metered. It does not delay an edge that joins with a
// new invitation.
const revokedRetry = 3600

// replacedRetry is revokedRetry for a device that was replaced that long ago. It begins short, because the
// operator may yet collect the device.
func replacedRetry(ago time.Duration) uint32 {
	return uint32(min(max(ago.Seconds()/10, 15), revokedRetry))
}

// Find returns the device with this public key. If the device is revoked or replaced, and is not
// being collected, it returns the error to send to the edge. Both results are nil for an unknown key.
func (r *Registry) Find(key string) (*Device, error) { return r.state.Load().find(key, r.now()) }

func (s *state) find(key string, now time.Time) (*Device, error) {
	d, ok := s.deviceOf(key)
	switch {
	case !ok:
		return nil, nil
	case d.collects(key, now):
	case d.Key != key:
		return nil, &frame.Error{Code: frame.CodeAuth, RetryAfter: replacedRetry(now.Sub(d.Joined)), Revoked: true, Text: fmt.Sprintf(
			"another device has taken the place of this one as %q on %s; what is stored here stays here, unless `hub edges collect` fetches it", d.Name, day(d.Joined))}
	case !d.Revoked.IsZero():
		return nil, &frame.Error{Code: frame.CodeAuth, RetryAfter: revokedRetry, Revoked: true, Text: fmt.Sprintf(
			"the hub has shut out this edge, %q, on %s; it goes on without, and keeps its messages. To let it in again, make an invitation at the hub with `hub invite`, and use it here with `%s join`", d.Name, day(d.Revoked), health.Program(d.Site))}
	}
	return &d, nil
}

// RightsOf returns the rights of the edge that has or had a device key with this prefix, or nil if there is none.
// Those of a revoked edge are empty.
func (r *Registry) RightsOf(keyPrefix string) *plan.Rights {
	s := r.state.Load()
	for key := range s.byKey.keys.All(keyPrefix) {
		d, _ := s.deviceOf(key)
		if !d.Revoked.IsZero() {
			return new(plan.Rights)
		}
		return d.Plan.Rights(d.Extra)
	}
	return nil
}

// Revoked returns the name under which a device had joined, and when it was revoked or replaced. The
// name is empty for any other key.
func (r *Registry) Revoked(key string) (name string, since time.Time) {
	s := r.state.Load()
	switch d, ok := s.deviceOf(key); {
	case ok && d.Key != key:
		return d.Name, d.Joined
	case ok && !d.Revoked.IsZero():
		return d.Name, d.Revoked
	}
	return "", time.Time{}
}

// day formats a time in UTC, because hub and edge may be in different time zones.
func day(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 MST") }
