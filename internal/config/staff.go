package config

import (
	"cmp"
	"slices"
	"strings"

	"petiole/internal/base/network"
)

// StaffLogin is an entry of `admins` or `viewers`: a person who may send fleet commands over HTTP.
type StaffLogin struct {
	User     string
	Password string // plain text or a hash; empty: that of the client user with this name
	Admin    bool
}

const acceptsStaff = "a list of { user, password }, or of the names of users that have a password"

// staffKey decodes `admins` or `viewers`.
func (e *Edges) staffKey(admin bool) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		d.list(v, func(item value) {
			s := StaffLogin{Admin: admin}
			_, own := item.raw.(map[string]any)
			if own {
				d.block(item, []key{
					{names: []string{"user", "username"}, accepts: "a user name", set: loginKey(&s.User)},
					{names: []string{"password", "pass"}, accepts: "a password or its bcrypt hash", hidden: true, set: secretKey(&s.Password)},
				})
			} else {
				loginKey(&s.User)(d, item, accepts)
			}
			switch {
			case own && (s.User == "" || s.Password == ""):
				d.fail(item, "user or password is missing", accepts, "")
			case strings.HasPrefix(s.Password, "$apr1$"), strings.HasPrefix(s.Password, "{SHA}"):
				d.fail(item, "this kind of hash is not supported", "", "make one with `htpasswd -nB`")
			case strings.Contains(s.User, ":"):
				d.fail(item, "HTTP permits no colon in a user's name", accepts, "")
			case slices.ContainsFunc(e.Staff, func(other StaffLogin) bool { return other.User == s.User }):
				d.fail(item, show(s.User)+" is listed twice", "", "keep one entry: an admin may do all that a viewer may")
			default:
				e.Staff = append(e.Staff, s)
			}
		})
	}
}

// Staff returns the entries of `admins` and `viewers`.
func (c *Config) Staff() []StaffLogin {
	if c.Edges == nil {
		return nil
	}
	return c.Edges.Staff
}

// FindStaff returns the admin or viewer of that name, with the password filled in. It returns false
// if there is none, or if it has no password.
func (c *Config) FindStaff(user string) (StaffLogin, bool) {
	for _, s := range c.Staff() {
		if s.User == user && user != "" {
			s.Password = cmp.Or(s.Password, c.clientPassword(user))
			return s, s.Password != ""
		}
	}
	return StaffLogin{}, false
}

// clientPassword returns the password of a client user, or "". That of no_auth_user does not count:
// no client needs it, so it may well be a placeholder.
func (c *Config) clientPassword(user string) string {
	switch user {
	case c.Auth.NoAuthUser:
		return ""
	case c.Auth.User:
		return c.Auth.Password
	}
	for _, u := range c.Auth.Users {
		if u.Name == user {
			return u.Password
		}
	}
	return ""
}

// checkStaff warns of entries that admit no one. An error would refuse the reload that removes a
// user, and so leave that user's rights in force.
func (d *decoder) checkStaff(c *Config, at func(string) value) {
	for _, s := range c.Staff() {
		if _, ok := c.FindStaff(s.User); !ok {
			d.warn(at(s.key()), show(s.User)+" is no user that needs a password, and so cannot log in", "write { user: NAME, password: PASSWORD }, or remove the name")
		}
	}
}

func (s StaffLogin) key() string {
	if s.Admin {
		return "edges.admins"
	}
	return "edges.viewers"
}

// checkStaffPort warns if admins and viewers have no port for their commands.
func (d *decoder) checkStaffPort(c *Config, at func(string) value) {
	switch staff := c.Staff(); {
	case len(staff) == 0:
	case !c.HTTP.On():
		d.warn(at(staff[0].key()), "admins and viewers cannot log in without an HTTP port", "add `https`, or `http` on 127.0.0.1 for a tunnel")
	case c.HTTP.TLSPort == 0 && !network.IsLoopback(cmp.Or(c.HTTP.Host, c.Host)):
		d.warn(at(staff[0].key()), "admins and viewers cannot send commands from other machines without TLS", "use `https`, or `http` on 127.0.0.1 for a tunnel")
	}
}
