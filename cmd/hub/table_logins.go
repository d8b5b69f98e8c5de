package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"petiole/hub/fleet/commands/overview"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
)

// checkSecretName keeps a mistyped name from looking like a password that nobody uses. name may be empty.
func checkSecretName(list *overview.EdgeList, name string) error {
	if name == "" || name == logins.Own {
		return nil
	}
	var known []string
	for _, c := range append([]overview.ClusterEdges{{Report: &list.Report}}, list.Others...) {
		if c.Report == nil {
			continue
		}
		known = append(known, c.Secrets...)
		for i := range c.Edges { // a restored hub may lack their secrets
			if u := c.Edges[i].Logins; u != nil {
				for _, use := range slices.Concat(u.Uses, u.LockedOut) {
					known = append(known, use.Secret)
				}
			}
		}
	}
	if slices.Contains(known, name) {
		return nil
	}
	known = append(known, logins.Own)
	slices.Sort(known)
	return usage("the hub knows no secret %s: give one of %s", name, escape.Line(strings.Join(slices.Compact(known), ", ")))
}

// withPassword returns the edges at which clients use a password, each with only those logins.
func withPassword(edges []fleet.Edge, name string) []fleet.Edge {
	for i := range edges {
		edges[i].Logins = edges[i].Logins.WithPassword(name)
	}
	return slices.DeleteFunc(edges, func(e fleet.Edge) bool { return e.Logins == nil || !e.Revoked.IsZero() })
}

// writePasswordUses prints the table of `hub edges --secret`.
func writePasswordUses(out io.Writer, r *fleet.Report, which selection) error {
	edges, name := which.of(r.Edges), escape.Line(which.secret)
	slices.SortFunc(edges, func(a, b fleet.Edge) int { return strings.Compare(a.Name, b.Name) })
	var text strings.Builder
	if len(edges) == 0 {
		fmt.Fprintf(&text, "No edge reports a client with the password %s.\n", name)
	} else {
		writeUses(&text, edges)
	}
	offline := 0
	for i := range r.Edges {
		if e := &r.Edges[i]; e.Logins != nil && !e.Online && e.Revoked.IsZero() {
			offline++
		}
	}
	if offline > 0 {
		fmt.Fprintf(&text, "Offline edges (%d) may have other clients than at their last report: `hub edges --offline` lists them.\n", offline)
	}
	_, err := io.WriteString(out, text.String())
	return err
}

func writeUses(text *strings.Builder, edges []fleet.Edge) {
	w := tabwriter.NewWriter(text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "EDGE\tUSER\tLAST SEEN\tADDRESSES")
	for i := range edges {
		e := &edges[i]
		row := func(user, seen, who string) {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", escape.Line(e.Name), escape.Line(user), seen, escape.Line(who))
		}
		for _, use := range e.Logins.Uses {
			row(use.User, lastSeen(e, use), use.Who(len(use.Addrs)))
		}
		for _, use := range e.Logins.LockedOut {
			row(use.User, lastSeen(e, use), "locked out: "+use.Who(len(use.Addrs)))
		}
		if e.Logins.Partial {
			row("-", "-", "it has more clients than it can report")
		}
	}
	_ = w.Flush() // a strings.Builder never fails
}

// lastSeen returns the last day on which one of the use's clients was there, in UTC.
func lastSeen(e *fleet.Edge, use logins.Use) string {
	switch {
	case !use.Day.IsZero():
		return use.Day.Format(time.DateOnly)
	case !e.Online:
		return e.Seen.UTC().Format(time.DateOnly)
	}
	return "today"
}
