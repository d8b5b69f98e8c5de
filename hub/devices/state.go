package devices

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/internal/invite"
)

// Rights are what an edge gets with an invitation.
type Rights struct {
	Account string          `json:"account,omitempty"` // whose streams of the hub it fills; empty: of users in no account
	Streams []string        `json:"streams,omitempty"` // which of them; "*" matches any characters
	Exports []invite.Export `json:"exports,omitempty"` // what the edge is told to send
}

// Device is an edge that was let in by invitation.
type Device struct {
	Name string `json:"name"`
	Key  string `json:"edge_id"` // public device key
	Rights

	Invited time.Time `json:"invited"`
	Joined  time.Time `json:"joined"`
	Revoked time.Time `json:"revoked,omitzero"` // when it was shut out
	// Former are keys of devices whose place this one has taken, the latest first.
	Former []string `json:"former,omitempty"`
}

// maxFormer is how many keys of earlier devices are remembered, so that these hear why they
// are not let in.
const maxFormer = 16

// Invitation is one that was made, kept for a while after its end so that whoever comes with
// it hears what has become of it.
type Invitation struct {
	Name string `json:"name"`
	Rights
	Made    time.Time `json:"made"`
	Expires time.Time `json:"expires"`

	Used      time.Time `json:"used,omitzero"`
	Key       string    `json:"edge_id,omitempty"`  // of the device that used it
	Withdrawn time.Time `json:"withdrawn,omitzero"` // by a later one, or since the edge was shut out
}

// invitationRetention is for how long an invitation is kept after its end.
const invitationRetention = 90 * 24 * time.Hour

// Entry is a change of the book: what is kept under a key from now on; nil: nothing. The same
// entries in the same order make the same book, wherever they are applied.
type Entry struct {
	Key   string
	Value []byte
}

// Keys of entries begin with what they are.
const (
	deviceKey     = "device/"     // and its name
	invitationKey = "invitation/" // and the hash of its secret
)

// state is the book as it is at one moment. It does not change.
type state struct {
	devices     map[string]Device     // by name
	invitations map[string]Invitation // by the hash of their secret
	names       map[string]string     // of devices, by key, also former ones
	unused      map[string][]string   // hashes of invitations neither used nor withdrawn, by name
}

func emptyState() *state {
	return &state{devices: map[string]Device{}, invitations: map[string]Invitation{}}
}

func entry(key string, v any) Entry {
	b, _ := json.Marshal(v) // of texts and times
	return Entry{key, b}
}

// apply returns the state after the changes.
func (s *state) apply(changes []Entry) (*state, error) {
	next := &state{maps.Clone(s.devices), maps.Clone(s.invitations), map[string]string{}, map[string][]string{}}
	for _, c := range changes {
		var err error
		if name, ok := strings.CutPrefix(c.Key, deviceKey); ok {
			err = set(next.devices, name, c.Value)
		} else if hash, ok := strings.CutPrefix(c.Key, invitationKey); ok {
			err = set(next.invitations, hash, c.Value)
		} // others are of later versions
		if err != nil {
			return s, fmt.Errorf("%s: %w", c.Key, err)
		}
	}
	for name, d := range next.devices {
		for _, key := range d.Former {
			next.names[key] = name
		}
	}
	for name, d := range next.devices { // who has a key now counts
		if d.Key != "" {
			next.names[d.Key] = name
		}
	}
	for hash, i := range next.invitations {
		if i.Used.IsZero() && i.Withdrawn.IsZero() {
			next.unused[i.Name] = append(next.unused[i.Name], hash)
		}
	}
	return next, nil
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

// free returns n names that nobody has and nobody is invited by.
func (s *state) free(prefix string, n int, now time.Time) []string {
	names := make([]string, 0, n)
	open := func(hash string) bool { return now.Before(s.invitations[hash].Expires) }
	for k := 1; len(names) < n; k++ {
		name := fmt.Sprintf("%s-%d", prefix, k)
		if _, taken := s.devices[name]; !taken && !slices.ContainsFunc(s.unused[name], open) {
			names = append(names, name)
		}
	}
	return names
}

// invite returns the changes that an invitation makes: another one for the name ends.
func (s *state) invite(hash string, i Invitation) []Entry {
	return append(s.withdraw(i.Name, i.Made), entry(invitationKey+hash, i))
}

// forget returns the changes that remove invitations nobody will ask about any more.
func (s *state) forget(now time.Time) (changes []Entry) {
	for hash, i := range s.invitations {
		if now.Sub(i.Expires) > invitationRetention {
			changes = append(changes, Entry{Key: invitationKey + hash})
		}
	}
	return changes
}

// withdraw ends the unused invitations for a name, expired ones too.
func (s *state) withdraw(name string, now time.Time) (changes []Entry) {
	for _, hash := range s.unused[name] {
		if i := s.invitations[hash]; now.Sub(i.Expires) <= invitationRetention {
			i.Withdrawn = now
			changes = append(changes, entry(invitationKey+hash, i))
		}
	}
	return changes
}

// join returns the changes when a device uses an invitation that is open to it.
func (s *state) join(hash, key string, now time.Time) []Entry {
	i := s.invitations[hash]
	i.Used, i.Key = now, key
	before := s.devices[i.Name]
	d := Device{Name: i.Name, Key: key, Rights: i.Rights, Invited: i.Made, Joined: now, Former: before.Former}
	if before.Key != "" && before.Key != key {
		d.Former = append([]string{before.Key}, d.Former...)
	}
	d.Former = slices.DeleteFunc(slices.Clone(d.Former), func(k string) bool { return k == key })
	d.Former = d.Former[:min(len(d.Former), maxFormer)]
	changes := []Entry{entry(invitationKey+hash, i), entry(deviceKey+d.Name, d)}
	if other, ok := s.devices[s.names[key]]; ok && other.Key == key && other.Name != d.Name {
		// The device had another name, which nobody has now.
		other.Key = ""
		if other.Revoked.IsZero() {
			other.Revoked = now
		}
		changes = append(changes, entry(deviceKey+other.Name, other))
	}
	return changes
}
