package config

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"unicode/utf8"

	"petiole/internal/base/saved"
	"petiole/internal/config/input"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/mosquitto"
)

// This file has the keys of the mqtt block that take over mosquitto's logins and listeners.

// MQTTLogins holds logins and rights that apply only to MQTT clients.
type MQTTLogins struct {
	Passwords  map[string]string // the hashes of password_file, by user; nil without that key
	Anonymous  bool              // allow_anonymous
	CommonName bool              // use_identity_as_username
	Account    string            // account: that of these users; empty: the global account
	ACL        *mosquitto.ACL    // acl_file; nil without that key

	// Permissions are the default_permissions of Account. They are nil with acl_file, which gives each user its own rights.
	Permissions *Permissions
}

// admitsAny reports whether some client gets its login from l.
func (l *MQTTLogins) admitsAny() bool { return l.Passwords != nil || l.Anonymous || l.CommonName }

func (m *MQTT) mosquittoKeys() []key {
	l := &m.Logins
	return []key{
		{names: []string{"password_file"}, accepts: "a file of mosquitto_passwd", set: fileKey(func(d *decoder, v value, path string, file []byte) {
			var skipped []*mosquitto.LineError
			l.Passwords, skipped = mosquitto.ParsePasswords(file)
			for _, e := range skipped {
				v.file, v.line = path, e.Line
				d.warn(v, e.What, e.Remedy)
			}
		})},
		{names: []string{"acl_file"}, accepts: "an access control list of mosquitto", set: fileKey(func(d *decoder, v value, path string, file []byte) {
			var e *mosquitto.LineError
			l.ACL, e = mosquitto.ParseACL(file)
			if e != nil {
				v.file, v.line = path, e.Line
				d.fail(v, e.What, "", e.Remedy)
				return
			}
			for _, e := range l.ACL.Typos {
				v.file, v.line = path, e.Line
				d.warn(v, e.What, e.Remedy)
			}
		})},
		{names: []string{"allow_anonymous"}, accepts: "true or false", set: func(d *decoder, v value, accepts string) {
			boolKey(&l.Anonymous)(d, v, accepts)
			if !l.Anonymous && l.Passwords == nil { // false demands a login even without a password file
				l.Passwords = map[string]string{}
			}
		}},
		{names: []string{"use_identity_as_username"}, accepts: "true or false", set: boolKey(&l.CommonName)},
		{names: []string{"account"}, accepts: "the name of an account", set: nonEmpty(&l.Account)},
		{names: []string{"plain_listen"}, accepts: `"host:port" or a port, 1 to 65535, or -1 for one the system chooses`, set: listenKey(&m.PlainHost, &m.PlainPort)},
	}
}

// fileKey passes the contents of mosquitto's file that a key names to use.
func fileKey(use func(d *decoder, v value, path string, file []byte)) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		var path string
		nonEmpty(&path)(d, v, accepts)
		if path == "" {
			return
		}
		file, err := os.ReadFile(path)
		if err != nil {
			d.fail(v, fmt.Sprintf("cannot read %s: %v", path, cause(err)), "", "check the name and who may read it")
			return
		}
		use(d, v, path, file)
		empty := true
		for n, line := range mosquitto.Lines(file) {
			empty = false
			if what, remedy := input.Unseen(line); what != "" {
				v.file, v.line = path, n
				d.warn(v, "the line "+what, remedy)
			} else if !utf8.ValidString(line) {
				v.file, v.line = path, n
				d.warn(v, "the line is not UTF-8, so it matches no topic and no user", "save the file as UTF-8")
			}
		}
		what := path + " has no entries, so it admits nothing, and absent sessions that depend on it queue no messages"
		if isBlank(saved.Text(file)) {
			d.warnSerious(v, what, "restore the file, or remove the key; if it is meant to be empty, write a comment into it")
		} else if empty {
			d.warn(v, what, "restore the file, or remove the key")
		}
	}
}

// checkMosquitto validates these keys against the other settings.
func (d *decoder) checkMosquitto(c *Config, at func(string) value) {
	m := c.MQTT
	l, account := &m.Logins, cmp.Or(m.Logins.Account, accounts.Global)
	i := slices.IndexFunc(c.Accounts, func(a Account) bool { return a.Name == account })
	if l.Anonymous && m.NoAuthUser != "" {
		l.Anonymous = false
		d.warn(at("mqtt.allow_anonymous"), "has no effect, because a client without a login is the no_auth_user", "keep one of them")
	}
	switch {
	case l.ACL != nil:
	case account == accounts.Global:
		l.Permissions = d.globalPermissions
	case i >= 0:
		l.Permissions = c.Accounts[i].Permissions
	}
	switch {
	case m.PlainPort != 0 && m.TLS == nil:
		d.fail(at("mqtt.plain_listen"), "opens a second port beside one with TLS, and there is no `tls`", "", "add `tls` in `mqtt`, or use only `listen`")
	case l.CommonName && (m.TLS == nil || !m.TLS.Verify):
		d.fail(at("mqtt.use_identity_as_username"), "needs the certificates of clients", "", "add `tls { verify: true, ca_file }` in `mqtt`")
	case l.CommonName && m.TLS.Map:
		d.fail(at("mqtt.use_identity_as_username"), "excludes verify_and_map", "", "keep one of them")
	case !l.admitsAny() && l.Account != "":
		d.warn(at("mqtt.account"), "has no effect", "it applies to the users of password_file, allow_anonymous and use_identity_as_username")
	case !l.admitsAny():
	case c.Operator != nil && (len(l.Passwords) > 0 || l.Anonymous || l.CommonName):
		d.fail(at("mqtt"), "logins of its own cannot be combined with an operator, whose JWTs define all users", "", "remove password_file, allow_anonymous and use_identity_as_username")
	case account != accounts.Global && (i < 0 || c.Accounts[i].JetStream == nil):
		d.fail(at("mqtt.account"), "there is no account "+show(account)+" with JetStream", "", "name one that has `jetstream: enabled`")
	case account == accounts.Global && (len(l.Passwords) > 0 || l.Anonymous) && len(c.Accounts) > 0 && !c.Auth.Guests && !c.reachableByUser(account):
		d.warn(at("mqtt"), "its own users are in the global account, where they meet no other client", "add `account: NAME`")
	}
	for _, user := range slices.Sorted(maps.Keys(l.Passwords)) {
		if c.hasUser(user) || user == m.User {
			d.fail(at("mqtt.password_file"), "the user "+show(user)+" is also defined in the configuration", "", "keep one of them")
		}
	}
}
