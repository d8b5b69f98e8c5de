package bridge

import "petiole/internal/mqtt/packet"

// greeting is how the other broker has met a login.
type greeting int

const (
	unreached greeting = iota // there was no connection, or the broker has refused the login for another reason
	admitted
	hungUp      // it has closed the connection, or has stayed silent
	unsupported // it has refused the version
)

// enoughRebuffs is how often a broker must hang up on MQTT 5. Once may be a restart, and MQTT 3.1.1 hides refusals.
const enoughRebuffs = 2

// dialect chooses the version of MQTT for the other broker. The zero value begins with 5.
type dialect struct {
	proven  bool // MQTT 5 has worked, so a failed login is no reason for the older version
	rebuffs int
}

func (d *dialect) version() packet.Version {
	if d.rebuffs >= enoughRebuffs {
		return packet.V311
	}
	return packet.V5
}

// note records the result of a login with [dialect.version], and reports whether another one should follow at once.
func (d *dialect) note(g greeting) (again bool) {
	older := d.version() == packet.V311
	switch {
	case older && g == admitted:
		d.rebuffs = enoughRebuffs - 1 // the broker may be upgraded before the next connection
	case g == admitted:
		d.proven, d.rebuffs = true, 0
	case older || d.proven || g == unreached:
		d.rebuffs = 0
	case g == hungUp:
		d.rebuffs++
		return true
	default:
		d.rebuffs = enoughRebuffs
		return true
	}
	return false
}
