// Package logins describes the users that a plan gives an edge's clients. It is pure.
//
// A [Set] names [Secrets], which only the hub has. The hub derives each shop's passwords from them, and adds
// their hashes when it sends the set. The edge answers with the [Usage] by which the hub guards each change.
package logins

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/access/secret"
)

// Limits of a [Set].
const (
	MaxUsers     = 500
	maxPasswords = 2 * MaxUsers // of all users
	// maxPasswordsEach bounds the work of a failed login.
	maxPasswordsEach = 4
	maxSize          = 512 << 10 // bytes of JSON, without the hashes
	maxName          = 64        // bytes of the name of a user or a secret
	maxText          = 255       // bytes of any other text
)

// Own stands among a user's passwords for the one in the edge's file.
const Own = "own"

// AllPermissions is how a fleet file permits a user everything.
const AllPermissions = `permissions: { publish: ">", subscribe: ">" }`

// Set is the block `clients` of a plan. It is immutable. A nil Set has no users.
type Set struct {
	// Shop is the name from which the passwords are derived. If it is empty, the edge's name is.
	Shop  string `json:"shop,omitempty"`
	Users []User `json:"users"`

	hashes  map[string]string // by hashKey; unexported, so that no output has them
	removed []string          // see [Set.Removed]
}

// User is a login for an edge's clients.
type User struct {
	Name        string       `json:"user"`
	Passwords   []string     `json:"passwords"`             // names of secrets, or [Own]
	Permissions *Permissions `json:"permissions,omitempty"` // nil permits everything, and only 0.9 stores that
	Types       []string     `json:"allowed_connection_types,omitempty"`
}

// Permissions are as in a server's file.
type Permissions struct {
	Publish   guard.Permission `json:"publish,omitzero"`
	Subscribe guard.Permission `json:"subscribe,omitzero"`
	Responses *Responses       `json:"allow_responses,omitempty"`
}

// PublishesAnywhere reports whether nothing restricts publishing. Responses alone would allow only responses.
func (p *Permissions) PublishesAnywhere() bool { return p.Publish.IsZero() && p.Responses == nil }

// Same reports whether two permissions differ at most in their order. Either may be nil.
func (p *Permissions) Same(other *Permissions) bool {
	return (&User{Permissions: p}).rightsText() == (&User{Permissions: other}).rightsText()
}

// Publishes returns the patterns on which the user may publish, apart from those of APIs and inboxes. A topic filter
// "a/#" counts as "a.>" alone. Denials of a part of a pattern are ignored.
func (u *User) Publishes() []string {
	publish, _ := cmp.Or(u.Permissions, &Permissions{}).effective()
	return slices.DeleteFunc(slices.Clone(publish.Allow), func(s string) bool {
		return subject.Internal(s) || subject.Within(s, publish.Deny) || slices.Contains(publish.Allow, s+".>")
	})
}

// Responses lets a user answer the requests that it gets. A negative value is no limit.
type Responses struct {
	Max     int           `json:"max"`
	Expires time.Duration `json:"expires_ns"`
}

// All returns the users.
func (s *Set) All() []User {
	if s == nil {
		return nil
	}
	return s.Users
}

// Names returns the names of the users.
func (s *Set) Names() (names []string) {
	for _, u := range s.All() {
		names = append(names, u.Name)
	}
	return names
}

// Unrestricted returns the names of the users without permissions.
func (s *Set) Unrestricted() (names []string) {
	for _, u := range s.All() {
		if u.Permissions == nil {
			names = append(names, u.Name)
		}
	}
	return names
}

// byName indexes the users.
func (s *Set) byName() map[string]*User {
	index := make(map[string]*User, len(s.All()))
	for i := range s.All() {
		index[s.Users[i].Name] = &s.Users[i]
	}
	return index
}

// shopOf returns the name from which the passwords of the named edge are derived.
func (s *Set) shopOf(edge string) string {
	if s == nil {
		return edge
	}
	return cmp.Or(s.Shop, edge)
}

// SecretNames returns the sorted names of the secrets that the users have.
func (s *Set) SecretNames() (names []string) {
	for _, u := range s.All() {
		names = append(names, u.Passwords...)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == Own })
}

// Validate checks that an edge can apply the set, and that its texts are safe to show.
func (s *Set) Validate() error {
	if s == nil {
		return nil
	}
	if len(s.Users) > MaxUsers {
		return fmt.Errorf("%d users are more than the %d that an edge may have; let clients share a user, or use another edge", len(s.Users), MaxUsers)
	}
	if !showable(s.Shop, maxText) {
		return errors.New("the name of the shop is too long or has control characters")
	}
	passwords, named := 0, map[string]bool{}
	for i := range s.Users {
		u := &s.Users[i]
		if err := u.Validate(); err != nil {
			return err
		}
		if named[u.Name] {
			return fmt.Errorf("user %q is listed twice; list it once, with all its passwords", u.Name)
		}
		named[u.Name] = true
		passwords += len(u.Passwords)
	}
	switch {
	case passwords > maxPasswords:
		return fmt.Errorf("%d passwords are more than the %d that an edge may have; remove the old ones first", passwords, maxPasswords)
	case len(marshal(s)) > maxSize:
		return fmt.Errorf("the users are larger than %d KiB; shorten their permissions with wildcards", maxSize>>10)
	}
	return nil
}

// CheckUserName returns an error unless a plan's user may have that name.
func CheckUserName(name string) error {
	if name == "" || name[0] == '$' || !showable(name, maxName) || secret.Mask(name) != name {
		return fmt.Errorf("%.80q is no name for a user; use up to %d bytes, such as letters, digits and hyphens", secret.Mask(name), maxName)
	}
	return nil
}

// Validate is [Set.Validate] for one user.
func (u *User) Validate() error {
	if err := CheckUserName(u.Name); err != nil {
		return err
	}
	if err := cmp.Or(checkPasswords(u.Passwords), u.Permissions.validate()); err != nil {
		return fmt.Errorf("user %q: %w", u.Name, err)
	}
	if slices.ContainsFunc(u.Types, func(t string) bool { return !showable(t, maxName) }) {
		return fmt.Errorf("user %q has an invalid connection type", u.Name)
	}
	return nil
}

func checkPasswords(names []string) error {
	if len(names) == 0 || len(names) > maxPasswordsEach {
		return fmt.Errorf("it has %d passwords; name 1 to %d secrets in `passwords`", len(names), maxPasswordsEach)
	}
	for i, name := range names {
		if !ValidSecretName(name) { // it may be a password, so the error omits it
			return errors.New("`passwords` has the names of secrets, not the passwords; name a file in the folder `secrets`, with letters, digits, dots, - and _")
		}
		if slices.Contains(names[:i], name) {
			return fmt.Errorf("the password %s is listed twice; keep one", name)
		}
	}
	return nil
}

func (p *Permissions) validate() error {
	if p == nil {
		return nil
	}
	subjects := slices.Concat(p.Publish.Allow, p.Publish.Deny)
	texts := slices.Clone(subjects)
	for _, entry := range slices.Concat(p.Subscribe.Allow, p.Subscribe.Deny) {
		subj, _, _ := strings.Cut(entry, " ") // a queue group may follow
		subjects, texts = append(subjects, subj), append(texts, entry)
	}
	for i, text := range texts {
		if !showable(text, maxText) || !subject.Valid(subjects[i]) {
			return fmt.Errorf("%.80q is no subject of up to %d bytes", text, maxText)
		}
	}
	return nil
}

func showable(text string, most int) bool {
	unprintable := func(r rune) bool { return !unicode.IsPrint(r) }
	return len(text) <= most && utf8.ValidString(text) && !strings.ContainsFunc(text, unprintable)
}

// Editable returns a deep copy without hashes, and the places in it that may have placeholders.
func (s *Set) Editable() (out *Set, texts []*string) {
	if s == nil {
		return nil, nil
	}
	out = &Set{Shop: s.Shop, Users: slices.Clone(s.Users)}
	texts = append(texts, &out.Shop)
	for i := range out.Users {
		u := &out.Users[i]
		texts = append(texts, &u.Name)
		if u.Permissions == nil {
			continue
		}
		u.Permissions = new(*u.Permissions)
		for _, list := range u.Permissions.lists() {
			*list = slices.Clone(*list)
			for k := range *list {
				texts = append(texts, &(*list)[k])
			}
		}
	}
	return out, texts
}

func (p *Permissions) lists() []*[]string {
	return []*[]string{&p.Publish.Allow, &p.Publish.Deny, &p.Subscribe.Allow, &p.Subscribe.Deny}
}

// Lines describes a valid set. Each password has its own line, so that a rotation changes only that.
func (s *Set) Lines() (lines []string) {
	if s != nil && s.Shop != "" {
		lines = append(lines, "passwords for the shop "+s.Shop)
	}
	for _, u := range s.All() {
		lines = append(lines, "user "+u.Name+" ("+u.rightsText()+")")
		for _, name := range u.Passwords {
			lines = append(lines, passwordText(name, u.Name))
		}
	}
	return lines
}

func passwordText(name, user string) string { return "password " + name + " of " + user }

// rightsText is equal for rights that differ only in order.
func (u *User) rightsText() string {
	var parts []string
	add := func(kind string, list []string) {
		if len(list) > 0 {
			parts = append(parts, kind+" "+strings.Join(slices.Sorted(slices.Values(list)), ", "))
		}
	}
	p := cmp.Or(u.Permissions, &Permissions{})
	add("publish", p.Publish.Allow)
	add("never publish", p.Publish.Deny)
	add("subscribe", p.Subscribe.Allow)
	add("never subscribe", p.Subscribe.Deny)
	if r := p.Responses; r != nil {
		parts = append(parts, fmt.Sprintf("responses %d within %v", r.Max, r.Expires))
	}
	switch {
	case len(parts) == 0:
		parts = append(parts, "all subjects")
	case p.PublishesAnywhere():
		parts = append(parts, "publish to all subjects")
	case p.Subscribe.IsZero():
		parts = append(parts, "subscribe to all subjects")
	}
	add("only over", u.Types)
	return strings.Join(parts, "; ")
}
