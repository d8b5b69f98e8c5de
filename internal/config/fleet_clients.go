package config

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/config/input"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/guard"
)

// This file decodes a fleet file's users, and reads their secrets.

const (
	secretsKey = "secrets"
	// userPlaceholder stands for the user's name in its permissions.
	userPlaceholder = "{user}"
)

func (g *Group) clients(d *decoder, v value, _ string) {
	set := &logins.Set{}
	var users, defaults *value
	if !d.cleanBlock(v, []key{
		{names: []string{"shop"}, accepts: "the name from which the passwords are derived", set: nonEmpty(&set.Shop)},
		{names: []string{"users"}, accepts: "a list of { user, passwords, permissions }", set: laterKey(&users)},
		{names: []string{"default_permissions"}, accepts: "a block { publish, subscribe }", set: laterKey(&defaults)},
	}) {
		return
	}
	before := len(d.problems)
	if defaults != nil {
		d.permissionsOf("user", *defaults) // reports their mistakes once
	}
	if users == nil || len(d.problems) > before {
		return
	}
	d.list(*users, func(item value) { set.Users = append(set.Users, d.plannedLogin(item, defaults)) })
	if len(d.problems) == before && len(set.Users) > 0 {
		d.failIf(*users, set.Validate())
		g.Plan.Clients = set
	}
}

// laterKey returns a function that keeps a value whose meaning depends on another key.
func laterKey(to **value) func(*decoder, value, string) {
	return func(_ *decoder, v value, _ string) { *to = &v }
}

// plannedLogin decodes one of a group's users. defaults may be nil.
func (d *decoder) plannedLogin(v value, defaults *value) (u logins.User) {
	var own *value
	if !d.cleanBlock(v, append([]key{
		{names: []string{"user", "username"}, accepts: "a user name", set: nonEmpty(&u.Name)},
		{names: []string{"passwords"}, accepts: "a list of the names of secrets", hidden: true, set: stringsKey(&u.Passwords, nil)},
		{names: []string{"permissions"}, accepts: "a block { publish, subscribe }", set: laterKey(&own)},
		{names: []string{"allowed_connection_types"}, accepts: connTypesAccepted, set: restricting(connTypesKey(&u.Types), "allows every connection type")},
	}, unsupported(map[string]string{
		"password": "a fleet file has no passwords: write `passwords: [NAME]`, with the name of a file in the folder `secrets`",
		"nkey":     "keep this user in the edge's file",
	})...)) {
		return u
	}
	if err := u.Validate(); err != nil {
		d.failIf(v, err)
		return u
	}
	switch {
	case own != nil:
		u.Permissions = d.permissionsOf(u.Name, *own)
	case defaults != nil:
		warned := len(d.warnings)
		u.Permissions = d.permissionsOf(u.Name, *defaults)
		d.warnings = d.warnings[:warned]
	}
	return u
}

// permitPlan gives the users of a group that have no permissions those of its plan.
func (d *decoder) permitPlan(group value, p *plan.Plan) {
	bare := p.Clients.Unrestricted()
	if len(bare) == 0 {
		return
	}
	for i := range p.Clients.Users {
		if u := &p.Clients.Users[i]; u.Permissions == nil {
			u.Permissions = p.PermissionsOf(u.Name)
		}
	}
	d.failIf(group, p.Clients.Validate())
	user := "user " + show(bare[0])
	const remedy = "give it `permissions`"
	if subject.AnyOverlap(p.Sends(), []string{"$JS.API.STREAM.>", "$JS.API.CONSUMER.>"}) {
		d.fail(group, fmt.Sprintf("%s would get the plan's subjects, which include $JS.API, and so could delete unsent messages", user), "", remedy)
	}
	plain := p.WithoutOrders()
	for _, x := range plain.Exports {
		if x.Stream != "" && !strings.HasPrefix(x.Stream, plan.BucketPrefix) {
			d.warn(group, fmt.Sprintf("%s may not publish to the stream %s, because its export names no subjects", user, show(x.Stream)), "if it needs to, "+remedy)
		}
	}
	for _, i := range plain.Imports {
		if i.Deliver && i.Filter == "" {
			d.warn(group, fmt.Sprintf("%s may not subscribe to what %s delivers, because that import has no filter", user, show(i.Stream)), "add a filter, or "+remedy)
		}
	}
}

// permissionsOf decodes the permissions of a planned user. It refuses a direction without subjects, which looks like
// a ban but allows every subject in a server's file.
func (d *decoder) permissionsOf(user string, v value) *logins.Permissions {
	d.plannedUser = user
	defer func() { d.plannedUser = "" }()
	var p *Permissions
	before := len(d.problems)
	permissionsKey(&p)(d, v, "")
	out := &logins.Permissions{Publish: guard.Permission(p.Publish), Subscribe: guard.Permission(p.Subscribe), Responses: (*logins.Responses)(p.Responses)}
	if len(d.problems) > before {
		return out
	}
	if out.PublishesAnywhere() {
		d.fail(v, "has no subjects for `publish`", "",
			"write `publish { deny: \">\" }` to allow none, or `publish: \">\"` to allow all, which includes deleting unsent messages")
	}
	if out.Subscribe.IsZero() {
		d.fail(v, "has no subjects for `subscribe`", "",
			"write `subscribe { deny: \">\" }` to allow none, `subscribe: \"_INBOX.>\"` for a NATS client's replies, or `subscribe: \">\"` to allow all")
	}
	return out
}

// fillUser puts the planned user's name into a subject or a topic. It fails if the name would be more than one
// token or level, or a wildcard.
func (d *decoder) fillUser(item *value) bool {
	text, _ := item.raw.(string)
	if !strings.Contains(text, userPlaceholder) {
		return true
	}
	special := ".*> "
	if _, isTopic := input.CutTopic(text); isTopic {
		special = "/+#"
	}
	if strings.ContainsAny(d.plannedUser, special) {
		d.fail(*item, fmt.Sprintf("the name %s cannot stand for %s", show(d.plannedUser), userPlaceholder), "", "give that user permissions of its own")
		return false
	}
	item.raw = strings.ReplaceAll(text, userPlaceholder, d.plannedUser)
	return true
}

// readSecrets reads the groups' secrets from the folder that v names. A missing file is no mistake, because the
// hub may have that secret.
func (d *decoder) readSecrets(v value, groups []Group) map[string]string {
	var dir string
	nonEmpty(&dir)(d, v, "the folder that has a file for each secret")
	if dir == "" || len(d.problems) > 0 {
		return nil
	}
	if !filepath.IsAbs(dir) && v.file != StandardInput {
		dir = filepath.Join(filepath.Dir(v.file), dir)
	}
	var names []string
	for i := range groups {
		names = append(names, groups[i].Plan.Clients.SecretNames()...)
	}
	slices.Sort(names)
	texts := map[string]string{}
	for _, name := range slices.Compact(names) {
		switch s, err := ReadSecret(filepath.Join(dir, name)); {
		case err == nil:
			texts[name] = s.Text()
			if what, remedy := s.Doubt(); what != "" {
				d.warn(v, "the secret "+name+" "+what, remedy)
			}
		case errors.Is(err, fs.ErrNotExist):
		case errors.Is(err, fs.ErrPermission):
			d.warn(v, err.Error(), "if the hub does not have that secret yet, run the command as a user who may read it")
		default:
			d.failIf(v, err)
		}
	}
	return texts
}

// StandardInput is the path under which [LoadFleet] reads from standard input.
const StandardInput = "/dev/stdin"

// ReadSecret reads the file of a secret.
func ReadSecret(path string) (*logins.Secret, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, logins.MaxSecret+1))
	if err != nil {
		return nil, err
	}
	s, err := logins.ParseSecret(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return s, nil
}
