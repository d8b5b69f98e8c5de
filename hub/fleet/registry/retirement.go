package registry

import (
	"fmt"
	"time"

	"petiole/internal/fleet/completeness"
)

// Retirement says what becomes of the device that an invitation replaces. By default the hub refuses it from the
// join on, because a thief would have the same key.
type Retirement struct {
	// Collect admits the device until its first final report after the join.
	Collect bool          `json:"collect,omitempty"`
	SignOff DeviceSignOff `json:"sign_off,omitzero"`
}

// DeviceSignOff accepts in advance a device's time from its last mark up to its replacement or revocation.
type DeviceSignOff struct {
	Key string `json:"edge_id"`
	completeness.SignOff
}

// For returns the sign-off if it concerns the device with that key.
func (s DeviceSignOff) For(key string) completeness.SignOff {
	if s.Key != key {
		return completeness.SignOff{}
	}
	return s.SignOff
}

// checkRetirement returns why the present device of an edge cannot retire in that way.
func (r *Registry) checkRetirement(d *Device, how Retirement, now time.Time) error {
	switch {
	case how == Retirement{}:
		return nil
	case how.Collect && !d.Revoked.IsZero():
		return fmt.Errorf("%q is revoked, so its computer may be stolen: leave out --collect, and run `hub edges collect` only if you still have that computer", d.Name)
	case how.Collect && d.Collecting(now):
		return d.collectionTaken()
	}
	return nil
}

// lines describes a retirement for the history.
func (how Retirement) lines() (lines []string) {
	if how.Collect {
		lines = append(lines, "+ collection of the present device, from the join until it stops")
	}
	if s := how.SignOff; s.Key != "" {
		lines = append(lines, fmt.Sprintf("+ closure of the remaining time of %s: %q", s.Key, s.Reason))
	}
	return lines
}

// retire gives the device that has joined what its invitation says about its predecessor.
func (d *Device) retire(before *Device, how Retirement) {
	d.SignOff = before.SignOff
	if how.SignOff.Key != "" {
		d.SignOff = how.SignOff
	}
	if how.Collect && before.Key != d.Key && before.Revoked.IsZero() {
		d.Collection = Collection{Key: before.Key, Until: d.Joined.Add(collectFor), UntilFinalReport: true}
	}
}

// Dismiss ends the collection of a device, if that has only waited for its final report.
func (r *Registry) Dismiss(name, key string) error {
	return r.change(func(s *state, now time.Time) ([]Entry, error) {
		d, event := s.devices.get(name), Event{Command: "collect"}
		if d.Collection.Key != key || !d.Collection.UntilFinalReport || !d.endCollection(&event, now) {
			return nil, nil
		}
		event.add(name, "it has stopped with nothing left")
		return append(s.record(now, event), entry(deviceKey+name, d)), nil
	})
}
