package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"petiole/hub/devices"
	"petiole/internal/cli"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// doSet is the admin command that changes the configuration (plan) and the rights of invited edges.
// It takes a setRequest, and returns a list of setResult.
const doSet = "set"

type setRequest struct {
	Pattern string       `json:"pattern"`
	Edit    devices.Edit `json:"edit"`
	Force   bool         `json:"force,omitempty"`
	Expect  *plan.Expect `json:"expect,omitempty"` // for the exports in Edit, or without any for the edge
}

// setResult describes the change of one edge or invitation.
type setResult struct {
	Name       string   `json:"name"`
	Invitation bool     `json:"invitation,omitempty"`
	Changed    bool     `json:"changed"`
	Changes    []string `json:"changes,omitempty"`
	NameToken  string   `json:"name_token,omitempty"` // what {name} stands for, if that is not the name
	Notes      []string `json:"notes,omitempty"`
}

// setCommand returns `hub edges set`.
func setCommand(f *cli.Flags) *cobra.Command {
	var (
		flags  rightsFlags
		req    setRequest
		asJSON bool
	)
	c := &cobra.Command{
		Use:   "set NAME|PATTERN",
		Short: "Change the exports, imports, live subjects or rights of invited edges",
		Long: `Change the plan and the rights of invited edges and of open invitations. In a pattern, *
matches any characters. The command changes all that match, or none.

  hub edges set 'store-*' --down 'cmd.>'                 add an entry, or replace those that it overlaps
  hub edges set 'store-*' --import 'JOBS:jobs.{name}.>'  {name} is each edge's name, {n} its number
  hub edges set store-42 --export 'pos.>=SALES' --keep 7d
  hub edges set 'store-*' --rate 64kbit/s --monthly 100MB
  hub edges set 'store-*' --expect '1h 08:00-20:00'
  hub edges set store-42 --remove --down 'cmd.>'

Without --prefix a new entry gets the edge's prefix. Linked edges get the change at once,
and others when they return. "hub edges show NAME" says whether an edge has applied it.`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			e := &req.Edit
			if !e.Remove {
				flags.warn(cmd)
			}
			if e.Entries, err = flags.entries(); err != nil {
				return err
			}
			e.Manage, e.HubAPI = ifGiven(cmd, "manage", &flags.manage), ifGiven(cmd, "hub-api", &flags.hubAPI)
			e.Prefix, e.Keep, e.OnFull = ifGiven(cmd, "prefix", &flags.prefix), ifGiven(cmd, "keep", &flags.keep), ifGiven(cmd, "on-full", &flags.onFull)
			e.Origin, e.Outbox = ifGiven(cmd, "origin", &flags.origin), ifGiven(cmd, "outbox", &flags.outbox)
			e.NoRetain = ifGiven(cmd, "no-retain", &flags.noRetain)
			e.Priority, e.Schedule, e.Rate, e.Monthly = flags.priority.value, flags.schedule.value, flags.rate.value, flags.monthly.value
			e.MaxBytes = flags.maxBytes.value
			switch {
			case e.Prefix != nil && len(e.Entries.Exports)+len(flags.up)+len(flags.down) == 0:
				return usage("--prefix applies to the entries of this command: name those with --export, --up or --down")
			case e.Entries.Empty() && e.Manage == nil && e.HubAPI == nil && e.Rate == nil && e.Monthly == nil && flags.expect.value == nil && (!req.Force || e.Remove):
				return usage("name what is to change, such as --down 'cmd.>'; `%s --help` lists the flags", cmd.CommandPath())
			}
			req.Pattern = args[0]
			command := doSet
			if flags.expect.value != nil {
				command, req.Expect = doSetExpect, flags.expect.value
			}
			if req.Expect != nil && e.Remove {
				req.Expect = &plan.Expect{}
			}
			var results []setResult
			if err := f.Do(cmd, command, &req, &results); err != nil {
				return err
			}
			if asJSON {
				return cli.WriteJSON(cmd.OutOrStdout(), results)
			}
			for _, r := range results {
				writeToken(cmd.ErrOrStderr(), r.Name, r.NameToken)
			}
			writeResults(cmd.OutOrStdout(), results)
			return nil
		},
	}
	flags.define(c)
	c.Flags().BoolVar(&req.Edit.Remove, "remove", false, "remove the named entries and rights")
	c.Flags().BoolVar(&req.Force, "force", false, "end exports whose messages may still wait, and send the plan even if it is unchanged")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// ifGiven returns value if the flag is on the command line, and otherwise nil.
func ifGiven[T any](cmd *cobra.Command, flag string, value *T) *T {
	if !cmd.Flags().Changed(flag) {
		return nil
	}
	return value
}

// maxShown is the number of edges whose changes `hub edges set` lists.
const maxShown = 3

func writeResults(out io.Writer, results []setResult) {
	var edges, invitations int
	for _, r := range results {
		if !r.Changed {
			continue
		}
		if r.Invitation {
			invitations++
			r.Name += " (invitation)"
		} else {
			edges++
		}
		switch n := edges + invitations; {
		case n <= maxShown:
			fmt.Fprintln(out, r.Name)
			cli.WriteLines(out, "  ", slices.Concat(r.Changes, r.Notes))
		case n == maxShown+1:
			fmt.Fprintln(out, "...")
		}
	}
	fmt.Fprintf(out, "edges changed: %d, invitations changed: %d, unchanged: %d\n", edges, invitations, len(results)-edges-invitations)
}

// set changes the plan and the rights of all edges and invitations that match the request. If one
// change fails, it changes none.
func (e edges) set(ctx context.Context, req *setRequest) ([]setResult, error) {
	if err := e.scope.Sync(ctx); err != nil {
		return nil, err
	}
	if err := checkPlaceholders(req.Edit, false); err != nil && !req.Edit.Remove {
		return nil, err
	}
	reports := map[string]*fleet.Edge{} // the edges' health, by public device key; it is read before the device registry is locked
	if len(req.Edit.Entries.Exports)+len(req.Edit.Entries.Imports) > 0 || req.Force {
		r := e.scope.Report()
		for i := range r.Edges {
			reports[r.Edges[i].ID] = &r.Edges[i]
		}
	}
	adds := !req.Edit.Remove && (mentions(req.Edit, "{name}") || req.Edit.Manage != nil && *req.Edit.Manage)
	tokens := e.newTokenChooser(adds, false, "", nil)
	done, err := e.invited.Update(devices.Update{
		Pattern: req.Pattern, Renew: req.Force,
		UniqueToken:   !req.Edit.Remove && mentions(req.Edit, "{name}"),
		SpelledPrefix: req.Edit.Prefix != nil && !mentions(*req.Edit.Prefix, "{name}"),
		Edit: func(t devices.Target) (devices.Rights, error) {
			next, err := tokens.expand(t.Name, &t.Rights, func(word string) (devices.Rights, error) { return req.Edit.Apply(word, t.Rights) })
			if err != nil {
				return next, usage("%v; nothing is changed", err)
			}
			next.InheritExpect(t.Exports, t.Expect)
			next.SetExpect(req.Expect, targets(req.Edit.Entries.Exports, next.TokenOf(t.Name)))
			if err := checkRights(&next); err != nil {
				return next, fmt.Errorf("%w; nothing is changed", err)
			}
			if next.Manage && !t.Manage {
				if err := e.checkDomain(next.TokenOf(t.Name)); err != nil {
					return next, fmt.Errorf("%w; nothing is changed", err)
				}
			}
			for _, x := range devices.Ended(t.Exports, next.Exports) {
				if why := backlog(reports[t.Key], x); t.Key != "" && !req.Force && why != "" {
					return next, fmt.Errorf("the export %q would end or lose subjects, but %s; nothing is changed: wait, or add --force, and the hub may not get those messages", x, why)
				}
			}
			return next, ctx.Err()
		},
	})
	if err != nil {
		return nil, err
	}
	var results []setResult
	var review []string
	for _, u := range done {
		changes := cli.Changes(slices.Concat(u.Before.Plan.Lines(), u.Before.Lines()), slices.Concat(u.Plan.Lines(), u.Lines()))
		r := setResult{Name: u.Name, Invitation: u.Key == "", Changed: u.Changed, Changes: changes, NameToken: tokens.chosen[u.Name]}
		for _, l := range req.Edit.Leftovers(&u.Before, &u.Rights) {
			r.Notes = append(r.Notes, fmt.Sprintf("it still gets %s; to end that: --remove --prefix '%s' --down '%s'", l.HubSubject(), l.Prefix, l.Down))
		}
		r.Notes = append(r.Notes, abandoned(reports[u.Key], u.Plan.Imports)...)
		results = append(results, r)
		if u.Changed && !slices.Contains(review, u.Account) {
			review = append(review, u.Account)
		}
	}
	if len(review) == 0 && req.Edit.Remove {
		return nil, errors.New("nothing is removed: `hub edges show NAME` lists an edge's entries; the right to write a stream stays while an export needs it")
	}
	if len(review) > 0 {
		e.node.Log.Info("plans changed", "edges", req.Pattern, "count", len(done))
		e.Review(review...)
	}
	return results, nil
}

// abandoned returns a note for each import of edge e that has unprocessed messages, and that the
// edge's next plan lacks. e may be nil.
func abandoned(e *fleet.Edge, next []plan.Import) (notes []string) {
	if e == nil {
		return nil
	}
	for _, im := range e.Imports {
		if im.Pending > 0 && !slices.ContainsFunc(next, func(n plan.Import) bool { return n.Stream == im.Stream }) {
			notes = append(notes, fmt.Sprintf("unless its own file names the import %s, the edge deletes it with its consumers; messages still pending for them: %s", im.Stream, fleet.Number(im.Pending)))
		}
	}
	return notes
}

// backlog returns a text that says why edge e may still have unsent messages for export x, or "" if
// it has none. e may be nil.
func backlog(e *fleet.Edge, x plan.Export) string {
	if e == nil || !e.Online {
		return "the edge is not linked, so its backlog is unknown"
	}
	var waiting uint64
	reported := false
	for i := range e.Exports {
		if y := &e.Exports[i]; y.To == x.To {
			waiting, reported = waiting+y.Waiting, reported || !y.Inferred
		}
	}
	refused := e.Plan != nil && slices.ContainsFunc(e.Plan.Refused, func(r plan.Refusal) bool { return r.Entry == "export "+x.String() })
	switch {
	case waiting > 0:
		return fmt.Sprintf("%s of its messages still wait", fleet.Number(waiting))
	case !reported && !refused:
		return "the edge has not reported its backlog"
	}
	return ""
}
