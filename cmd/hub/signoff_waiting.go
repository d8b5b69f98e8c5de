package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/change"
	"petiole/internal/base/escape"
	"petiole/internal/fleet/completeness"
)

// adviseWaiting names the time that a sign-off has left waiting, and the command that signs it.
func adviseWaiting(cmd *cobra.Command, f *cli.Flags, req completeness.Request, reason string, zone *time.Location) {
	if !req.Since.Before(req.Until) {
		return
	}
	var r completeness.Report
	if err := askHub(cmd, f, completeness.ReportCommand, req, &r); err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "hub: earlier time may still wait, so ask `hub reconcile`: %v\n", err)
		return
	}
	for _, w := range absentWaits(&r, zone) {
		w.write(cmd.ErrOrStderr(), req, reason, zone)
	}
}

// absentWait is a time that waits for edges without a link.
type absentWait struct {
	completeness.Interval
	edges []string
}

// absentWaits groups the edges by the day on which their waiting begins. So an older outage gets its own sign-off.
func absentWaits(r *completeness.Report, zone *time.Location) (waits []absentWait) {
	byEdge := map[string]completeness.Interval{}
	for _, b := range r.Blocks {
		for _, s := range b.Shops {
			absent := !s.Delay.Since.IsZero() && !s.Delay.Gap // an old computer's gap has another remedy
			for _, p := range s.Periods {
				if !absent || p.State != completeness.Waiting || !p.Overlaps(r.Interval) {
					continue
				}
				p.Until = p.Within(r.Interval).Until
				byEdge[s.Edge] = cmp.Or(byEdge[s.Edge], p.Interval).Join(p.Interval)
			}
		}
	}
	byDay := map[string]absentWait{}
	for _, edge := range slices.Sorted(maps.Keys(byEdge)) {
		day, v := byEdge[edge].Since.In(zone).Format(time.DateOnly), byEdge[edge].Within(r.Interval)
		w := byDay[day]
		w.Interval = cmp.Or(w.Interval, v).Join(v)
		w.edges = append(w.edges, edge)
		byDay[day] = w
	}
	for _, day := range slices.Sorted(maps.Keys(byDay)) {
		waits = append(waits, byDay[day])
	}
	return waits
}

// write prints a command that can be pasted. It selects the streams that req does.
func (w *absentWait) write(out io.Writer, req completeness.Request, reason string, zone *time.Location) {
	var words []string
	for _, edge := range w.edges {
		words = append(words, escape.ShellWord(edge))
	}
	since, until := w.Since.In(zone), w.Until.Add(time.Second-1).In(zone) // the format drops fractions
	words = append(words, "--from", since.Format(time.RFC3339), "--to", until.Format(time.RFC3339))
	if req.Stream != "" {
		words = append(words, "--stream", escape.ShellWord(req.Stream))
	}
	if req.Sink != "" {
		words = append(words, "--sink", escape.ShellWord(req.Sink))
	}
	fmt.Fprintf(out, "hub: the time from %s to %s still waits for %s. Leave out any edge that may have taken messages then. "+
		"This signs that time, with any gaps in it:\n  `hub reconcile %s --close %s`\n",
		since.Format(minuteLayout), until.Format(minuteLayout), change.Names(w.edges), strings.Join(words, " "), escape.ShellWord(reason))
}
