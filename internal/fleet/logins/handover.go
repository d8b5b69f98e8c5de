package logins

import (
	"maps"
	"slices"
	"time"
)

const (
	// maxHandedOver is the number of clients that an edge remembers.
	maxHandedOver = 1024
	// handoverLasts is how long an edge remembers a client that stays away.
	handoverLasts = 9 * day
)

// Handover passes the known clients of a replaced computer to its successor. It is immutable.
type Handover struct {
	From  string    `json:"edge_id"` // of the replaced computer
	Since time.Time `json:"since"`
	// Usage is nil once the successor has confirmed it by [Usage.Inherited], or it is outdated.
	Usage *Usage `json:"usage,omitempty"`
}

// NewHandover returns the handover of a computer with this usage. earlier is the one from its own predecessor, which it
// may never have got. Both may be nil.
func NewHandover(from string, usage *Usage, earlier *Handover, now time.Time) *Handover {
	all := usage.Logins(now)
	if earlier.Pending() {
		all = append(all, earlier.Usage.Logins(now)...)
	}
	h := &Handover{From: from, Since: now}
	if len(all) > 0 {
		h.Usage = Summarise(all[:min(len(all), maxHandedOver)], now).fitted()
	}
	return h
}

// Pending reports whether the successor still lacks the clients. h may be nil.
func (h *Handover) Pending() bool { return h != nil && h.Usage != nil }

// Settled returns the handover after a report of the successor. h and reported may be nil.
func (h *Handover) Settled(reported *Usage, now time.Time) *Handover {
	if !h.Pending() {
		return h
	}
	confirmed := reported != nil && reported.Inherited == h.From
	if confirmed || now.Sub(h.Since) > handoverLasts {
		return &Handover{From: h.From, Since: h.Since}
	}
	return h
}

// Logins returns a last login for each listed address, dated to the start of its day. Those that are locked out
// count like the others, so that they raise an alarm only if they try again. u may be nil.
func (u *Usage) Logins(now time.Time) (list []Login) {
	if u == nil {
		return nil
	}
	for _, use := range slices.Concat(u.Uses, u.LockedOut) {
		seen := now.Truncate(day)
		if !use.Day.IsZero() && use.Day.Before(seen) {
			seen = use.Day
		}
		for _, addr := range use.Addrs {
			list = append(list, Login{Way: use.Way, Addr: addr, Seen: seen, Probed: slices.Contains(use.Probed, addr)})
		}
	}
	return list
}

// ForgetResult is an edge's answer when it is asked to forget an address.
type ForgetResult struct {
	// Users have logged in from the address, and are not connected. It has at most [MaxUsers] names.
	Users []string `json:"users"`
	// Connected says that the address has only connected users, so that nothing is forgotten.
	Connected bool `json:"connected,omitempty"`
}

// AtAddress returns what forgetting an address would do to these logins.
func AtAddress(all []Login, addr string) (r ForgetResult) {
	connected := map[string]bool{} // by user
	for _, l := range all {
		if l.Addr == addr {
			connected[l.User] = connected[l.User] || l.Open
		}
	}
	r.Users = slices.DeleteFunc(slices.Sorted(maps.Keys(connected)), func(user string) bool { return connected[user] })
	r.Connected = len(connected) > 0 && len(r.Users) == 0
	r.Users = r.Users[:min(len(r.Users), MaxUsers)]
	return r
}
