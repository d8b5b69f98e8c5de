package change

import (
	"fmt"
	"slices"
	"strings"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
)

// shownUses is how many passwords in use a refusal names.
const shownUses = 3

// checkLogins is [CheckReady] for the edge's clients.
func checkLogins(before, next *plan.Plan, report *fleet.Edge, running *plan.Plan, secrets logins.Secrets) *Unready {
	if before.Clients == nil && next.Clients == nil {
		return nil
	}
	if report == nil {
		report = &fleet.Edge{}
	}
	c := logins.Compare(report.Name, before.Clients, next.Clients, secrets)
	neverGot := running != nil && running.Clients.Digest() == next.Clients.Digest() // the change takes that back
	harmless := neverGot && len(next.Clients.Removed()) == 0
	if unready := checkUsage(c, report); unready != nil && !harmless {
		return unready
	}
	return checkCollected(c, report)
}

// checkUsage is checkLogins for one computer.
func checkUsage(c logins.Change, report *fleet.Edge) *Unready {
	if refused := c.Refused(report.Logins); len(refused) > 0 {
		const until = "no client uses that password (`hub edges forget NAME --address IP` forgets one that is gone)"
		return &Unready{usesText(refused), "those clients are locked out", until}
	}
	if why, removal := unknownUsage(report), c.Removal(); why != "" && removal != "" {
		return &Unready{fmt.Sprintf("%s may be in use, because %s", removal, why), "clients that use it are locked out", "it is linked"}
	}
	return nil
}

// checkCollected is checkLogins for the shop's old computer. That follows the plan too, and may serve until it is stopped.
func checkCollected(c logins.Change, report *fleet.Edge) *Unready {
	old := report.Collected
	if old == nil || old.Stopped && !old.Online {
		return nil
	}
	unready := checkUsage(c, old)
	if unready != nil {
		unready.Cause = fmt.Sprintf("at its old computer, %s (stop that computer, or run `hub edges collect %s --end`)", unready.Cause, escape.ShellWord(report.Name))
		unready.Until = "only the new computer serves"
	}
	return unready
}

func usesText(refused []logins.Use) string {
	var parts []string
	keepsOwn := ""
	for _, u := range refused[:min(len(refused), shownUses)] {
		parts = append(parts, u.String())
		if u.Secret == logins.Own {
			keepsOwn = " (`own` in `passwords` keeps the one in the edge's file)"
		}
	}
	if more := len(refused) - len(parts); more > 0 {
		parts = append(parts, fmt.Sprintf("so are %d more", more))
	}
	return strings.Join(parts, "; ") + keepsOwn
}

// unknownUsage says why an edge may have clients that its report lacks, or returns "".
func unknownUsage(e *fleet.Edge) string {
	switch {
	case !e.Online:
		return "the edge is not linked"
	case e.Plan == nil || e.Plan.ID == "":
		return "the edge has not reported its clients yet"
	case e.Logins == nil: // it ignores the plan's users
		return ""
	case e.AwaitsClients():
		return "the edge has not got the clients of its old computer yet"
	case e.Logins.Partial:
		return "the edge has more clients than it can report"
	case e.Budget.StopsLive():
		return "the edge's monthly budget is used up and delays its reports"
	}
	return ""
}

// loginNotes warns if an edge's plan no longer replaces the users of its file. report may be nil.
func loginNotes(u *registry.Updated, report *fleet.Edge) []string {
	if u.Before.Clients == nil || u.Clients != nil || report == nil || report.Logins == nil {
		return nil
	}
	return []string{"its plan has no users left, so all users of its own file can log in again, with the passwords there"}
}

// Narrowed warns of the users of joined edges that lose the right to some subject.
func Narrowed(updates []registry.Updated) []Summary {
	var single []Summary
	for i := range updates {
		u := &updates[i]
		if !u.Changed || u.Key == "" {
			continue
		}
		if users := logins.Compare(u.Name, u.Before.Clients, u.Clients, nil).Narrowed(); len(users) > 0 {
			single = append(single, Summary{Edges: []string{u.Name}, Lines: []string{usersText(users)}})
		}
	}
	list := Summarise(single)
	for i := range list {
		s := &list[i]
		s.Lines = []string{
			fmt.Sprintf("At %s, the permissions of %s become narrower.", Names(s.Edges), s.Lines[0]),
			"Clients that need the former ones will fail.",
		}
	}
	return list
}

// CheckUnrestricted refuses to give a user that 0.9 has stored without permissions those of its plan. Its file has
// not changed, and the scripts that apply it have --yes.
func CheckUnrestricted(u *registry.Updated) error {
	stored := u.Before.Clients.Unrestricted()
	var users []string
	for _, next := range u.Clients.All() {
		if slices.Contains(stored, next.Name) && u.HasPermissionsOf(&next) {
			users = append(users, next.Name)
		}
	}
	if len(users) == 0 || u.Key == "" {
		return nil
	}
	return fmt.Errorf("%s may use every subject so far, and would get only those of the plan: write the permissions that it needs, "+
		"or `%s`; or add --force and --yes", usersText(users), logins.AllPermissions)
}

// Unrestricted notes the users that 0.9 has stored without permissions.
func Unrestricted(groups []registry.Group) (list health.List) {
	var users []string
	for i := range groups {
		users = append(users, groups[i].Clients.Unrestricted()...)
	}
	if len(users) > 0 {
		list.Add(health.UserUnrestricted.New("Give %s `permissions` in the fleet file, and apply it. Until then it may read and delete a shop's messages.", usersText(users)))
	}
	return list
}

func usersText(names []string) string {
	if len(names) == 1 {
		return "user " + names[0]
	}
	return fmt.Sprintf("user %s and %d more", names[0], len(names)-1)
}
