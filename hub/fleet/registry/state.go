package registry

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/waves"
	"petiole/node/ops/admin"
	"petiole/sync/auth"
)

// Device is an edge that has joined by invitation.
type Device struct {
	Name string `json:"name"`
	Key  string `json:"edge_id"` // public device key
	Rights

	Invited time.Time `json:"invited"`
	Joined  time.Time `json:"joined"`
	Revoked time.Time `json:"revoked,omitzero"` // when the device was revoked; zero if it is not
	// Former lists the public keys of the devices that this one has replaced, the latest first.
	Former []string `json:"former,omitempty"`
	// Named says that the device knows itself by Name, so a hello with another name comes from another store.
	Named      bool          `json:"named,omitempty"`
	Renamed    bool          `json:"renamed,omitempty"` // its key had another name before it joined
	Site       bool          `json:"site,omitempty"`    // it is a hub that has joined this one
	Collection Collection    `json:"collection,omitzero"`
	SignOff    DeviceSignOff `json:"sign_off,omitzero"` // the latest, for this device or a former one
	// Away is set if the device was replaced, and has joined again.
	Away auth.Absence `json:"away,omitzero"`
	// Backlogs has the subjects that its plans have ceased to export.
	Backlogs []plan.Backlog `json:"backlogs,omitempty"`
}

// maxFormer is how many public keys of replaced devices are kept for one edge, so that those
// devices can be told why they are refused, and their push consumers pass to the new one.
const maxFormer = 16

// Invitation is a stored invitation. It is kept for invitationRetention after it expires, so that a
// device that presents it gets a precise error.
type Invitation struct {
	Name string `json:"name"`
	Rights
	Made    time.Time `json:"made"`
	Expires time.Time `json:"expires"`
	// Unlinked says that the device to be replaced has never had a link, so it has delivered nothing.
	Unlinked   bool       `json:"unlinked,omitempty"`
	Retirement Retirement `json:"retirement,omitzero"`

	Used      time.Time `json:"used,omitzero"`
	Key       string    `json:"edge_id,omitempty"`  // the public key of the device that has used the invitation
	Withdrawn time.Time `json:"withdrawn,omitzero"` // when a later invitation or a revocation withdrew this invitation
}

// invitationRetention is how long an invitation is kept after it expires.
const invitationRetention = 90 * 24 * time.Hour

// Entry sets a key of the registry, or deletes it if Value is nil. The same entries in the same
// order produce the same registry on every node.
type Entry struct {
	Key   string
	Value []byte
}

// Prefixes of the entries' keys.
const (
	deviceKey     = "device/"     // followed by the device's name
	invitationKey = "invitation/" // followed by the hash of the secret
	replyKeyKey   = "reply-key"   // a complete key, not a prefix; its value is the secret of Registry.ReplyKey
)

// state is an immutable snapshot of the registry.
type state struct {
	devices     table[Device]        // by name
	invitations table[Invitation]    // by the hash of their secret
	byKey       index                // device names by public key, including the keys of replaced devices
	byToken     index                // device names by [Device.tokens]
	unused      index                // for each edge name, the secret hashes of its invitations that are neither used nor withdrawn
	strays      map[string]Stray     // by [Stray.id]
	departures  map[string]time.Time // by device key
	replyKey    []byte               // the secret of Registry.ReplyKey; nil until it is first needed
	secrets     logins.Secrets
	removed     removedUsers
	history     []Entry // the encoded events, oldest first
	acks        health.Acks
	fleet       fleetState
	accepted    []accepted
	rollout     *waves.Rollout
	signals
}

// signals has the channels that the registry closes when a later state has replaced a part of this one. States
// share a channel for as long as they share that part.
type signals struct {
	superseded        chan struct{} // any part
	rolloutSuperseded chan struct{}
	deviceSuperseded  chan struct{} // the record of a device; a new device replaces none
}

// closeReplaced closes those of the channels that next does not share.
func (s signals) closeReplaced(next signals) {
	close(s.superseded)
	if s.rolloutSuperseded != next.rolloutSuperseded {
		close(s.rolloutSuperseded)
	}
	if s.deviceSuperseded != next.deviceSuperseded {
		close(s.deviceSuperseded)
	}
}

func emptyState() *state {
	return &state{
		strays: map[string]Stray{}, departures: map[string]time.Time{},
		rollout: &waves.Rollout{},
		signals: signals{make(chan struct{}), make(chan struct{}), make(chan struct{})},
	}
}

func entry(key string, v any) Entry {
	b, _ := json.Marshal(v) // cannot fail: only strings and times
	return Entry{key, b}
}

// apply returns the state after the changes.
func (s *state) apply(changes []Entry) (*state, error) {
	rollout, err := applyRollout(s.rollout, changes)
	if err != nil {
		return s, err
	}
	removed, err := s.removed.apply(changes)
	if err != nil {
		return s, err
	}
	next := *s
	next.history, next.fleet = applyLog(historyKey, s.history, changes), s.fleet.apply(changes)
	next.secrets, next.removed = applySecrets(s.secrets, changes), removed
	next.superseded = make(chan struct{})
	if rollout != s.rollout {
		next.rollout, next.rolloutSuperseded = rollout, make(chan struct{})
	}
	next.strays, next.departures = cloneFor(changes, strayKey, s.strays), cloneFor(changes, departureKey, s.departures)
	for _, c := range changes {
		var err error
		if name, ok := strings.CutPrefix(c.Key, deviceKey); ok {
			err = next.setDevice(name, c.Value)
		} else if hash, ok := strings.CutPrefix(c.Key, invitationKey); ok {
			err = next.setInvitation(hash, c.Value)
		} else if id, ok := strings.CutPrefix(c.Key, strayKey); ok {
			err = set(next.strays, id, c.Value)
		} else if key, ok := strings.CutPrefix(c.Key, departureKey); ok {
			err = set(next.departures, key, c.Value)
		} else if c.Key == replyKeyKey {
			next.replyKey = c.Value
		} else if c.Key == acceptedKey {
			next.accepted = decodeAccepted(c.Value)
		} else if c.Key == acksKey {
			next.acks = nil
			_ = json.Unmarshal(c.Value, &next.acks) // without them, the events alarm again
		} // entries with an unknown key prefix are ignored, because later versions may add new kinds
		if err != nil {
			return s, fmt.Errorf("%s: %w", c.Key, err)
		}
	}
	return &next, nil
}

func (s *state) setDevice(name string, value []byte) (err error) {
	before, known := s.devices.lookup(name)
	if known {
		s.deviceSuperseded = make(chan struct{})
	}
	s.devices, err = s.devices.with(name, value)
	after := s.devices.get(name)
	s.byKey = s.byKey.update(name, before.keys(), after.keys())
	s.byToken = s.byToken.update(name, before.tokens(), after.tokens())
	return err
}

func (s *state) setInvitation(hash string, value []byte) (err error) {
	before := s.invitations.get(hash)
	s.invitations, err = s.invitations.with(hash, value)
	after := s.invitations.get(hash)
	s.unused = s.unused.update(hash, before.unusedName(), after.unusedName())
	return err
}

// keys returns the public keys of the device and of those that it has replaced.
func (d *Device) keys() []string {
	if d.Key == "" {
		return d.Former
	}
	return append([]string{d.Key}, d.Former...)
}

// unusedName returns the terms of an invitation in the index of unused ones: its name, or none.
func (i *Invitation) unusedName() []string {
	if i.Name == "" || !i.Used.IsZero() || !i.Withdrawn.IsZero() {
		return nil
	}
	return []string{i.Name}
}

// nameOf returns the name of the edge that has a public key, or else of one that had it, or "".
func (s *state) nameOf(key string) (name string) {
	for _, name = range s.byKey.get(key) {
		if s.devices.get(name).Key == key {
			break
		}
	}
	return name
}

// deviceOf returns the edge that [state.nameOf] names, and whether there is one.
func (s *state) deviceOf(key string) (Device, bool) { return s.devices.lookup(s.nameOf(key)) }

// cloneFor returns a copy of m if a change has the key prefix, and otherwise m itself.
func cloneFor[T any](changes []Entry, prefix string, m map[string]T) map[string]T {
	if !slices.ContainsFunc(changes, func(c Entry) bool { return strings.HasPrefix(c.Key, prefix) }) {
		return m
	}
	clone := make(map[string]T, len(m))
	maps.Copy(clone, m)
	return clone
}

func set[T any](m map[string]T, key string, value []byte) error {
	if value == nil {
		delete(m, key)
		return nil
	}
	var v T
	if err := json.Unmarshal(value, &v); err != nil {
		return err
	}
	m[key] = v
	return nil
}

// invite returns the changes that add an invitation and withdraw earlier ones for the same name.
func (s *state) invite(hash string, i Invitation) []Entry {
	return append(s.withdraw(i.Name, i.Made), entry(invitationKey+hash, i))
}

// forget returns the changes that delete the invitations older than invitationRetention.
func (s *state) forget(now time.Time) (changes []Entry) {
	for hash, i := range s.invitations.all() {
		if now.Sub(i.Expires) > invitationRetention {
			changes = append(changes, Entry{Key: invitationKey + hash})
		}
	}
	return changes
}

// withdraw returns the changes that withdraw the unused invitations for a name, including expired
// ones.
func (s *state) withdraw(name string, now time.Time) (changes []Entry) {
	for _, hash := range s.unused.get(name) {
		if i := s.invitations.get(hash); now.Sub(i.Expires) <= invitationRetention {
			i.Withdrawn = now
			changes = append(changes, entry(invitationKey+hash, i))
		}
	}
	return changes
}

// join returns the changes that record a device's use of a valid invitation. named and site are as in [Device].
func (s *state) join(hash, key string, named, site bool, now time.Time) []Entry {
	i := s.invitations.get(hash)
	i.Used, i.Key = now, key
	before := s.devices.get(i.Name)
	d := Device{Name: i.Name, Key: key, Rights: i.Rights, Invited: i.Made, Joined: now, Former: before.Former, Named: named, Site: site, Collection: before.collectionAfter(key, now)}
	d.Away = before.absenceOf(key, i.Unlinked, now)
	d.Backlogs = plan.BacklogsAfter(before.Backlogs, before.Exports, d.Exports, now)
	d.retire(&before, i.Retirement)
	if before.Key != "" && before.Key != key {
		d.Former = append([]string{before.Key}, d.Former...)
	}
	d.Former = slices.DeleteFunc(slices.Clone(d.Former), func(k string) bool { return k == key })
	d.Former = d.Former[:min(len(d.Former), maxFormer)]
	other, known := s.deviceOf(key)
	d.Renamed = known && other.Name != d.Name
	changes := append(s.dropFixedStrays(key, d.Name), entry(invitationKey+hash, i), entry(deviceKey+d.Name, d))
	if !d.Renamed {
		return changes
	}
	other.Former = slices.DeleteFunc(slices.Clone(other.Former), func(k string) bool { return k == key }) // a key has one name
	if other.Collection.Key == key {
		other.Collection = Collection{}
	}
	if other.Key == key {
		// This device was registered under another name before. That name is now left without a
		// device.
		other.Key = ""
		if other.Revoked.IsZero() {
			other.Revoked = now
		}
		event := Event{By: admin.Caller{User: other.Name}, Command: "join"}
		renamed := fmt.Sprintf("the device of %q has joined as %q", other.Name, d.Name)
		event.add(other.Name, renamed)
		event.add(d.Name, renamed)
		changes = append(changes, s.record(now, event)...)
	}
	return append(changes, entry(deviceKey+other.Name, other))
}
