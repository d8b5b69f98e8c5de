package config

import (
	"os"
	"slices"
	"strings"

	"petiole/internal/base/lazyregexp"
)

// This file warns of logins and permissions that protect less than they seem to. They are not
// refused, because nats-server starts with them.

// placeholder matches what templates and shells replace, and what they write for a missing value.
var placeholder = lazyregexp.New(`^(?:\$[A-Z_][A-Z0-9_]*|\$[{(][A-Za-z_].*[})]|\{\{.*\}\}|%\w+%|null|<no value>)$`)

const writeVariable = "for a variable, write $NAME without quotes or braces"

// warnPlaceholder warns of a secret that anyone can guess, because nothing has replaced it.
func (d *decoder) warnPlaceholder(v value) {
	if text, _ := v.raw.(string); v.hidden && placeholder().MatchString(text) {
		d.warn(v, "looks like a placeholder, but is itself the secret", writeVariable)
	}
}

var (
	bracedVariable = lazyregexp.New(`\$(?:\{[A-Za-z_]\w*\}|\([A-Za-z_]\w*\))`)
	// bareVariable ignores a name before a dot, which is how system subjects begin.
	bareVariable = lazyregexp.New(`\$([A-Z][A-Z0-9_]+)(?:$|[^\w.])`)
)

// systemNames follow a $ in the names of accounts, streams and MQTT topics.
var systemNames = []string{"SYS", "JS", "KV", "MQTT"}

// warnUnexpanded warns of text that a shell would expand, but the parser does not. A secret may have
// a $ or a ~ by chance.
func (d *decoder) warnUnexpanded(v value) {
	text, _ := v.raw.(string)
	bare := bareVariable().FindStringSubmatch(text)
	switch {
	case v.hidden && placeholder().MatchString(text): // see warnPlaceholder
	case bracedVariable().MatchString(text), !v.hidden && bare != nil && !slices.Contains(systemNames, bare[1]):
		d.warn(v, "has a variable that nothing replaces", "write $NAME as the whole value, without quotes or braces")
	case !v.hidden && strings.HasPrefix(text+"/", "~/"):
		d.warn(v, "begins with ~, which is not the home directory here", "write the full path")
	}
}

// restricting wraps the function that decodes a list. It warns if the list is empty, which has the
// given effect.
func restricting(set func(*decoder, value, string), effect string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		if isEmptyList(v.raw) {
			d.warn(v, "is empty, which "+effect, "add an entry, or remove what it should restrict")
		}
		set(d, v, accepts)
	}
}

func isEmptyList(raw any) bool {
	list, ok := unwrap(raw).([]any)
	return ok && len(list) == 0
}

// warnCutVariable warns if the parser has taken only a part of an environment variable. It reads
// the variable as a line of configuration, in which a comment or another key may follow the value.
func (d *decoder) warnCutVariable(v value) {
	got, isText := v.raw.(string)
	if !isText || v.literal == got {
		return
	}
	name := v.literal
	for range maxVariableDepth {
		if next, inFile := d.vars[name]; inFile {
			name = next
			continue
		}
		whole := strings.TrimSpace(os.Getenv(name))
		if next, refers := strings.CutPrefix(whole, "$"); refers && whole != got {
			name = next
			continue
		}
		if name != got && whole != "" && whole != got && !strings.ContainsAny(whole[:1], `"'(`) {
			d.warn(v, "uses only a part of $"+name+", which has a blank, a comma, a brace or the like", "put it in quotes in the environment, as in "+name+`='"..."'`)
		}
		return
	}
}

// warnEmptyLogins warns of a token or a list of users that is empty, perhaps by an unset variable,
// if no other login takes its place.
func (d *decoder) warnEmptyLogins(c *Config, at func(string) value) {
	warn := func(block, what string) {
		for _, key := range []string{block + ".token", block + ".users"} {
			if _, set := d.where[key]; set {
				d.warnSerious(at(key), "is empty, so "+what, "fill it in, or remove it")
			}
		}
	}
	if !c.needsLogin() {
		warn("authorization", "it admits clients without a login")
	}
	for _, p := range c.clientPorts() {
		if p.User == "" && p.Token == "" {
			warn(p.block+".authorization", "this port has no login of its own")
		}
	}
}

// warnUnusedDefaults warns of the default permissions of `authorization`, at v, if that block has
// no user to apply them to.
func (d *decoder) warnUnusedDefaults(v value, a *Authorization) {
	if a.User == "" && !slices.ContainsFunc(a.Users, func(u User) bool { return u.Account == "" }) {
		d.warn(v, "restricts no client, because it applies only to the users of this block", "list users here in place of a token, or set `default_permissions` in each account")
	}
}

// warnEmptyPermissions warns of a `publish` or `subscribe` in the block v that names no subject.
func (d *decoder) warnEmptyPermissions(v value, p *Permissions, keys []key) {
	block, _ := v.raw.(map[string]any)
	for name, raw := range block {
		var s *Subjects
		switch k := find(keys, name); {
		case k == nil:
		case k.names[0] == "subscribe":
			s = &p.Subscribe
		case k.names[0] == "publish" && p.Responses == nil: // with allow_responses, only responses are allowed
			s = &p.Publish
		}
		const remedy = `to allow none, write { deny: ">" }`
		switch lists, _ := unwrap(raw).(map[string]any); {
		case s == nil:
		case len(s.Allow)+len(s.Deny) == 0:
			d.warn(child(v, name, raw), "is empty, which allows every subject", remedy)
		case isEmptyList(lists["allow"]) && !slices.Contains(s.Deny, ">"):
			d.warn(child(v, name, raw), "has an empty `allow`, which allows every subject that is not denied", remedy)
		}
	}
}

// ReplaceLogins makes the login of a flag the only one. It warns if that drops a list of users.
func (c *Config) ReplaceLogins(flag string, a Authorization) {
	if len(c.Auth.Users) > 0 || c.Auth.Callout != nil {
		c.Warnings = append(c.Warnings, &Problem{
			Key: flag, What: "replaces all logins of the file with one that may use every subject", Remedy: "leave the flag out, and list its login among the `users`",
		})
	}
	a.Timeout = c.Auth.Timeout
	c.Auth = a
}
