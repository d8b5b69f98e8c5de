package registry

import (
	"slices"
	"time"

	"petiole/sync/auth"
)

// absenceOf returns [Device.Away] for a key that joins in d's place. unlinked is [Invitation.Unlinked].
func (d *Device) absenceOf(key string, unlinked bool, now time.Time) auth.Absence {
	switch at := slices.Index(d.Former, key); {
	case key == d.Key:
		return d.Away
	case at < 0, at == 0 && unlinked:
		return auth.Absence{}
	case at == 0 && d.collects(key, now): // its earlier backlog is not reported as lost yet
		return auth.Absence{From: d.Joined.UnixNano(), To: now.UnixNano()}
	}
	return auth.Absence{To: now.UnixNano()}
}
