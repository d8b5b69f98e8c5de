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
	// old says that the broker lacks MQTT 5: it has said so, or has hung up on it after it had admitted 3.1.1.
	// A balancer whose broker is starting hangs up too.
	old bool
	// probed says that the latest login was one of 3.1.1, which has served only as that test.
	probed bool
}

// doubts reports whether a login that is admitted now must end, so that MQTT 5 gets another try.
func (d *dialect) doubts() bool { return d.version() == packet.V311 && !d.old }

func (d *dialect) version() packet.Version {
	if d.rebuffs >= enoughRebuffs {
		return packet.V311
	}
	return packet.V5
}

// note records the result of a login with [dialect.version], and reports whether another one should follow at once.
func (d *dialect) note(g greeting) (again bool) {
	older, probed := d.version() == packet.V311, d.probed
	d.probed = false
	switch {
	case older && g == admitted:
		d.rebuffs, d.probed = enoughRebuffs-1, !d.old // the broker may be upgraded before the next connection
		d.old = false
		return d.probed
	case g == admitted:
		d.proven, d.rebuffs = true, 0
	case older || d.proven || g == unreached:
		d.rebuffs, d.old = 0, false
	case g == hungUp:
		d.rebuffs, d.old = d.rebuffs+1, probed
		return true
	default:
		d.rebuffs, d.old = enoughRebuffs, true
		return true
	}
	return false
}
