package logins

import (
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
)

// Change compares an edge's logins before and after a change of its plan.
type Change struct {
	users        []User // before the change
	before, next map[string]*User
	shop         string // before the change
	nextShop     string // if it differs, all derived passwords change
	secrets      Secrets
	toFile       bool     // no set is left, so all users of the edge's file apply again
	removed      []string // see [Set.Removed]
}

// Compare returns the change for the named edge. Either set may be nil. Without secrets, passwords with different
// names count as different.
func Compare(edge string, before, next *Set, secrets Secrets) Change {
	return Change{
		users:    before.All(),
		before:   before.byName(),
		next:     next.byName(),
		shop:     before.shopOf(edge),
		nextShop: next.shopOf(edge),
		secrets:  secrets,
		toFile:   next == nil,
		removed:  next.Removed(),
	}
}

// admits reports whether a planned user may log in that way. Without one, the edge's file decides.
func (u *User) admits(w Way) bool {
	if u == nil {
		return w.Secret == Own
	}
	return slices.Contains(u.Passwords, w.Secret) && (len(u.Types) == 0 || slices.Contains(u.Types, w.Type))
}

// current returns w with the name that the user now has for its password. Another secret may give the same hash, as
// a password file does that has gained a line. u may be nil.
func (u *User) current(w Way, shop string, secrets Secrets) Way {
	if u == nil || slices.Contains(u.Passwords, w.Secret) {
		return w
	}
	hash := secrets[w.Secret].hash(shop, u.Name)
	i := slices.IndexFunc(u.Passwords, func(name string) bool { return secrets[name].hash(shop, u.Name) == hash })
	if hash != "" && i >= 0 {
		w.Secret = u.Passwords[i]
	}
	return w
}

// ends reports whether a login works before the change, but not after it.
func (c Change) ends(w Way) bool {
	sameInAllShops := w.Secret == Own || c.secrets[w.Secret].IsHash()
	renewed := c.shop != c.nextShop && !sameInAllShops
	before, next := c.before[w.User], c.next[w.User]
	named := before != nil || slices.Contains(c.removed, w.User)
	removed := named && next == nil && !c.toFile
	worked := before.admits(before.current(w, c.shop, c.secrets))
	works := next.admits(next.current(w, c.nextShop, c.secrets))
	return worked && (renewed || removed || !works)
}

// Refused returns the uses whose clients the change would lock out. usage may be nil.
func (c Change) Refused(usage *Usage) []Use {
	if usage == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(usage.Uses), func(u Use) bool { return !c.ends(u.Way) })
}

// Removal names a planned password that the change ends, on some or all connection types. It is "" if there is none.
func (c Change) Removal() string {
	for _, u := range c.users {
		types := u.Types
		if len(types) == 0 {
			types = []string{"any other"} // no list of types has that
		}
		for _, name := range u.Passwords {
			if slices.ContainsFunc(types, func(t string) bool { return c.ends(Way{u.Name, name, t}) }) {
				return passwordText(name, u.Name)
			}
		}
	}
	return ""
}

// Narrowed returns the users that stay, but may lose the right to some subject.
func (c Change) Narrowed() (names []string) {
	for _, u := range c.users {
		if next := c.next[u.Name]; next != nil && !next.Permissions.covers(u.Permissions) {
			names = append(names, u.Name)
		}
	}
	return names
}

// covers reports whether p surely permits all that old does. Either may be nil.
func (p *Permissions) covers(old *Permissions) bool {
	if p == nil {
		return true
	}
	if old == nil {
		old = &Permissions{}
	}
	publish, subscribe := p.effective()
	oldPublish, oldSubscribe := old.effective()
	answers := old.Responses == nil || p.Responses != nil || publish.AllowsAll()
	return answers && covers(publish, oldPublish) && covers(subscribe, oldSubscribe)
}

// effective returns the permissions with explicit lists of allowed subjects.
func (p *Permissions) effective() (publish, subscribe guard.Permission) {
	publish, subscribe = p.Publish, p.Subscribe
	switch {
	case len(publish.Allow) > 0:
	case p.Responses != nil: // it may publish nothing else
		publish.Deny = []string{">"}
	default:
		publish.Allow = []string{">"}
	}
	if len(subscribe.Allow) == 0 {
		subscribe.Allow = []string{">"}
	}
	return publish, subscribe
}

func covers(next, old guard.Permission) bool {
	for _, allowed := range old.Allow {
		if !within(allowed, next.Allow) && !within(allowed, old.Deny) {
			return false
		}
	}
	for _, denied := range next.Deny {
		touches := func(allowed string) bool { return subject.Overlaps(subjectOf(allowed), subjectOf(denied)) }
		if slices.ContainsFunc(old.Allow, touches) && !within(denied, old.Deny) {
			return false
		}
	}
	return true
}

// within reports whether one item of a list includes an entry. Both may end in a queue group.
func within(entry string, list []string) bool {
	subj, queue, _ := strings.Cut(entry, " ")
	return slices.ContainsFunc(list, func(item string) bool {
		pattern, group, _ := strings.Cut(item, " ")
		return (group == "" || group == queue) && subject.Subset(subj, pattern)
	})
}

func subjectOf(entry string) string {
	subj, _, _ := strings.Cut(entry, " ")
	return subj
}
