package fleetfile

import (
	"fmt"
	"strings"

	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/guard"
)

// clientsLines returns a group's block `clients`, with one line for each user.
func clientsLines(p *plan.Plan) []string {
	set := p.Clients
	if set == nil {
		return nil
	}
	lines := []string{"clients {"}
	if set.Shop != "" {
		lines = append(lines, "  shop: "+literal(set.Shop))
	}
	lines = append(lines, "  users: [")
	for _, u := range set.Users {
		pairs := []string{"user: " + literal(u.Name), "passwords: " + literal(u.Passwords)}
		switch {
		case u.Permissions == nil:
			pairs = append(pairs, logins.AllPermissions)
		case !p.HasPermissionsOf(&u):
			pairs = append(pairs, "permissions: "+permissionsBlock(u.Permissions))
		}
		if len(u.Types) > 0 {
			pairs = append(pairs, "allowed_connection_types: "+literal(u.Types))
		}
		lines = append(lines, "    { "+strings.Join(pairs, ", ")+" }")
	}
	return append(lines, "  ]", "}")
}

func permissionsBlock(p *logins.Permissions) string {
	var pairs []string
	add := func(key string, subjects guard.Permission) {
		if len(subjects.Deny) > 0 {
			pairs = append(pairs, key+": "+block(subjects))
		} else if len(subjects.Allow) > 0 {
			pairs = append(pairs, key+": "+literal(subjects.Allow))
		}
	}
	add("publish", p.Publish)
	add("subscribe", p.Subscribe)
	if r := p.Responses; r != nil {
		pairs = append(pairs, fmt.Sprintf("allow_responses: { max: %d, expires: %q }", r.Max, r.Expires))
	}
	return "{ " + strings.Join(pairs, ", ") + " }"
}
