package logins

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Limits of a [Usage].
const (
	maxAddrs     = 1024 // of one use
	shownAddrs   = 3    // in a sentence
	maxLockedOut = 8    // uses
	// MaxUsage bounds the result of [Usage.Encode], in bytes. It fits a control frame.
	MaxUsage = 60 << 10
)

const day = 24 * time.Hour

// InProcess is the address of a client within the edge's process.
const InProcess = "this process"

// Way says how a client logs in.
type Way struct {
	User   string `json:"user"`
	Secret string `json:"secret"` // the name of the password, which is [Own] for each login of the edge's file
	Type   string `json:"type"`   // of the connection
}

// Login is the last login of a user from an address, or one whose connection is open.
type Login struct {
	Way
	Addr string    `json:"addr"`
	Seen time.Time `json:"seen"`
	Open bool      `json:"open,omitempty"`
	// LockedOut says that the client has been refused since.
	LockedOut bool `json:"locked_out,omitempty"`
	// Shared says that the client is locked out beside a working one with the same address and user.
	Shared bool `json:"shared,omitempty"`
	// Probed says that something at the address may check the port, so its hang-ups are no failures.
	Probed bool `json:"probed,omitempty"`
}

// Usage says how an edge's known clients log in. It is immutable.
type Usage struct {
	Uses []Use `json:"uses"`
	// LockedOut has some of the known clients that no longer get in, each by its last login.
	LockedOut []Use `json:"locked_out,omitempty"`
	// Partial says that the edge has more uses than it can report.
	Partial bool `json:"partial,omitempty"`
	// Inherited is the [Handover.From] that the edge has taken since its start.
	Inherited string `json:"inherited,omitempty"`
}

// Use counts the addresses from which clients log in one way.
type Use struct {
	Way
	Clients int      `json:"clients"`
	Addrs   []string `json:"addrs,omitempty"`  // only the first few, if all would not fit
	Probed  []string `json:"probed,omitempty"` // the addresses with [Login.Probed]
	// Day is the last day with such a client, in UTC. It is zero for today, so that a steady shop's usage never changes.
	Day time.Time `json:"day,omitzero"`
}

// Summarise returns the usage of a server's logins, or of those on all nodes of a cluster.
func Summarise(all []Login, now time.Time) *Usage {
	var counted, lockedOut []Login
	latest := map[[2]string]Login{} // a client that has moved to another node has left an older login behind
	for _, l := range all {
		client := [2]string{l.Addr, l.User}
		switch before, ok := latest[client]; {
		case l.Open:
			counted = append(counted, l)
		case l.Shared:
			lockedOut = append(lockedOut, l)
		case !ok || l.Seen.After(before.Seen):
			latest[client] = l
		}
	}
	for _, l := range latest {
		if l.LockedOut {
			lockedOut = append(lockedOut, l)
		} else {
			counted = append(counted, l)
		}
	}
	u := &Usage{Uses: usesOf(counted, now)}
	if uses := usesOf(lockedOut, now); len(uses) > 0 {
		u.LockedOut = uses[:min(len(uses), maxLockedOut)]
	}
	return u
}

// usesOf sums up logins by their way, and sorts the result.
func usesOf(all []Login, now time.Time) []Use {
	byWay := map[Way][]Login{}
	for _, l := range all {
		byWay[l.Way] = append(byWay[l.Way], l)
	}
	uses := make([]Use, 0, len(byWay))
	for _, list := range byWay {
		uses = append(uses, useOf(list, now))
	}
	slices.SortFunc(uses, func(a, b Use) int {
		return cmp.Or(cmp.Compare(a.User, b.User), cmp.Compare(a.Secret, b.Secret), cmp.Compare(a.Type, b.Type))
	})
	return uses
}

// useOf sums up logins of one way.
func useOf(list []Login, now time.Time) Use {
	var addrs, probed []string
	for _, l := range list {
		addrs = append(addrs, l.Addr)
		if l.Probed {
			probed = append(probed, l.Addr)
		}
	}
	slices.Sort(addrs)
	slices.Sort(probed)
	addrs = slices.Compact(addrs)
	use := Use{Way: list[0].Way, Clients: len(addrs), Addrs: addrs, Probed: slices.Compact(probed)}
	use.limitAddrs(maxAddrs)
	last := slices.MaxFunc(list, func(a, b Login) int { return a.Seen.Compare(b.Seen) }).Seen.Truncate(day)
	if last.Before(now.Truncate(day)) {
		use.Day = last.UTC()
	}
	return use
}

// limitAddrs keeps the first n addresses.
func (u *Use) limitAddrs(n int) {
	u.Addrs = u.Addrs[:min(len(u.Addrs), n)]
	u.Probed = u.Probed[:min(len(u.Probed), n)]
}

// Encode returns the usage as JSON. If that would be too long, it leaves out addresses, and then some uses.
func (u *Usage) Encode() []byte { return marshal(u.fitted()) }

// fitted returns a copy whose JSON has at most [MaxUsage] bytes.
func (u *Usage) fitted() *Usage {
	short := *u
	short.Uses, short.LockedOut = slices.Clone(u.Uses), slices.Clone(u.LockedOut)
	for n := maxAddrs / 2; len(marshal(short)) > MaxUsage; n /= 2 {
		for i := range short.Uses {
			short.Uses[i].limitAddrs(n)
		}
		for i := range short.LockedOut {
			short.LockedOut[i].limitAddrs(max(n, shownAddrs))
		}
		if n == 0 {
			break
		}
	}
	for len(short.Uses) > 0 && len(marshal(short)) > MaxUsage {
		short.Uses, short.Partial = short.Uses[:len(short.Uses)*7/8], true
	}
	return &short
}

// Clean passes each text of a usage from a peer through f, and bounds its other values. u may be nil.
func (u *Usage) Clean(f func(string) string) {
	if u == nil {
		return
	}
	u.LockedOut = u.LockedOut[:min(len(u.LockedOut), maxLockedOut)]
	u.Inherited = f(u.Inherited)
	cleanUses(u.Uses, f)
	cleanUses(u.LockedOut, f)
}

func cleanUses(uses []Use, f func(string) string) {
	for i := range uses {
		use := &uses[i]
		use.Way = Way{f(use.User), f(use.Secret), f(use.Type)}
		use.limitAddrs(maxAddrs)
		for _, addrs := range [][]string{use.Addrs, use.Probed} {
			for k, addr := range addrs {
				addrs[k] = f(addr)
			}
		}
		use.Day = use.Day.UTC()
		if use.Day.Year() < 1 || use.Day.Year() > 9999 { // JSON could not store it
			use.Day = time.Time{}
		}
	}
}

// Lines has one line for each user, such as "user till: 3 clients with feb, 1 with jan", and then the clients that are
// locked out. u may be nil.
func (u *Usage) Lines() (lines []string) {
	if u == nil {
		return nil
	}
	clients := map[string]map[string]int{} // by user and secret
	for _, use := range u.Uses {
		if clients[use.User] == nil {
			clients[use.User] = map[string]int{}
		}
		clients[use.User][use.Secret] += use.Clients
	}
	for _, user := range slices.Sorted(maps.Keys(clients)) {
		var parts []string
		for i, name := range slices.Sorted(maps.Keys(clients[user])) {
			n, noun := clients[user][name], ""
			switch {
			case i > 0:
			case n == 1:
				noun = " client"
			default:
				noun = " clients"
			}
			parts = append(parts, fmt.Sprintf("%d%s with %s", n, noun, name))
		}
		lines = append(lines, "user "+user+": "+strings.Join(parts, ", "))
	}
	for _, use := range u.LockedOut {
		lines = append(lines, "user "+use.User+": locked out: "+use.Who(shownAddrs))
	}
	return lines
}

// Who names the clients by up to n addresses.
func (u Use) Who(n int) string {
	u.limitAddrs(n)
	who := strings.Join(u.Addrs, ", ")
	switch more := u.Clients - len(u.Addrs); {
	case who == "" && u.Clients == 1:
		who = "a client"
	case who == "":
		who = fmt.Sprintf("%d clients", u.Clients)
	case more > 0:
		who += fmt.Sprintf(" and %d more", more)
	}
	return who
}

// String says who uses a password, and when.
func (u Use) String() string {
	over, when := "", "today"
	if u.Type != "STANDARD" {
		over = " over " + u.Type
	}
	if !u.Day.IsZero() {
		when = "on " + u.Day.Format(time.DateOnly)
	}
	return fmt.Sprintf("%s is in use%s by %s, last seen %s", passwordText(u.Secret, u.User), over, u.Who(shownAddrs), when)
}

// Under returns the usage at an edge that runs the set. An edge remembers each client's last login, which may be
// older than its plan. The result has the set's names for the passwords, and counts the clients that the set does
// not admit as locked out, before they try. For a user that the edge has refused, its file decides. u and set may be nil.
func (u *Usage) Under(edge string, set *Set, secrets Secrets, refused func(user string) bool) *Usage {
	if u == nil {
		return nil
	}
	out, listed := *u, set.byName()
	out.Uses, out.LockedOut = make([]Use, 0, len(u.Uses)), slices.Clone(u.LockedOut)
	for _, use := range u.Uses {
		user := listed[use.User]
		use.Way = user.current(use.Way, set.shopOf(edge), secrets)
		admitted := user.admits(use.Way) && !slices.Contains(set.Removed(), use.User)
		if admitted || refused(use.User) {
			out.Uses = append(out.Uses, use)
		} else {
			out.LockedOut = append(out.LockedOut, use)
		}
	}
	return &out
}

// WithPassword returns the part of the usage that concerns a password's name, or nil if there is none. u may be nil.
// A partial usage always has such a part, because it may lack some uses.
func (u *Usage) WithPassword(name string) *Usage {
	if u == nil {
		return nil
	}
	other := func(use Use) bool { return use.Secret != name }
	part := &Usage{
		Uses:      slices.DeleteFunc(slices.Clone(u.Uses), other),
		LockedOut: slices.DeleteFunc(slices.Clone(u.LockedOut), other),
		Partial:   u.Partial,
	}
	if len(part.Uses)+len(part.LockedOut) == 0 && !u.Partial {
		return nil
	}
	return part
}
