package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/commands"
	"petiole/hub/periods"
	"petiole/internal/base/escape"
	"petiole/internal/base/retry"
	"petiole/internal/config/input"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/node/ops/admin"
)

// reconcileFlags are the flags of `hub reconcile`.
type reconcileFlags struct {
	completeness.Request
	rangeFlags
	wait       input.DurationFlag
	by, reason string
	json, csv  bool
	names      []string // several edges in place of the pattern

	count, refill bool
}

// reconcileCommand returns `hub reconcile`.
func reconcileCommand(f *cli.Flags) *cobra.Command {
	var o reconcileFlags
	c := &cobra.Command{
		Use:   "reconcile [PATTERN]",
		Short: "Say whether all messages of a day have arrived, edge by edge",
		Long: `Say whether every message that the edges acknowledged in a period has reached its sink,
or its stream if that has no sink. The period is yesterday, unless flags name another. In
PATTERN, * is any text. The command lists the edges that are not complete.

A time is 2027-01-02, '2027-01-02 08:00', 'yesterday 04:00', 2027-01-02T08:00:00Z, or now. A date
means the midnight at which it begins, so --from 2027-01-01 --to 2027-02-01 is January.

The exit code is 2 if a gap is open. It is 1 if anything is waiting or unknown, a cluster
or a sink does not answer, or nothing matches. Otherwise it is 0.

--count counts the table's rows, looks up each message there, and lists missing rows as gaps.
--refill also writes them again, unless their gap was closed. It needs a PATTERN, such as '*'.

--close accepts the listed gaps, and records who did so, when and why. With a PATTERN, such
as '*', it also accepts the period's unknown time. If PATTERN is an edge's name, it accepts
that edge's waiting time up to now as well. --close also takes several names.`,
		Args: o.takeArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return o.run(cmd, f) },
	}
	flags := c.Flags()
	flags.SortFlags = false
	flags.StringVar(&o.day, "day", "", "ask about this `date`, today or yesterday (default yesterday)")
	flags.StringVar(&o.from, "from", "", "ask about the period from this `time`")
	flags.StringVar(&o.to, "to", "", "up to this `time` (default now)")
	flags.StringVar(&o.zone, "zone", "", "the time zone of dates, by a `name` such as Europe/London (default: this machine's)")
	flags.StringVar(&o.Stream, "stream", "", "only the stream of this `name`")
	flags.StringVar(&o.Sink, "sink", "", "only the sink or table of this `name`")
	flags.BoolVar(&o.AtHub, "at-hub", false, "ask about the hub's streams, and ignore sinks")
	flags.Var(&o.wait, "wait", "ask again until nothing waits, for at most this `duration`")
	flags.BoolVar(&o.count, "count", false, "count the messages, and compare them with the table's rows")
	flags.BoolVar(&o.refill, "refill", false, "count, and write the missing rows again")
	flags.StringVar(&o.reason, "close", "", "close the listed gaps with this `reason`")
	flags.BoolVar(&o.json, "json", false, "print all periods as JSON")
	flags.BoolVar(&o.csv, "csv", false, "print all periods, or the counts, as CSV")
	flags.StringVar(&o.by, "by", "", "split the periods at midnight; the only `unit` is day")
	return c
}

// takeArgs reads a pattern, or several names for --close.
func (o *reconcileFlags) takeArgs(cmd *cobra.Command, args []string) error {
	if len(args) > 1 && cmd.Flags().Changed("close") {
		o.names = args
		return nil
	}
	return optionalArg(&o.Pattern, "pattern")(cmd, args)
}

func (o *reconcileFlags) run(cmd *cobra.Command, f *cli.Flags) error {
	err := o.check(cmd)
	if err != nil {
		return err
	}
	if tz := plan.UnknownZone(); tz != "" && o.zone == "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "hub: TZ=%.64q is no time zone, so dates and times are in UTC: write it like Europe/London, or give --zone\n", tz)
	}
	view := periodView{byDay: o.by != "", all: o.Stream+o.Sink != "", now: time.Now()}
	view.some = o.Pattern != "" && o.Pattern != "*"
	if o.Interval, view.zone, err = o.resolve(view.now); err != nil {
		return err
	}
	if view.byDay && view.now.Sub(o.Since) > maxSplit && (o.Until.IsZero() || o.Until.Sub(o.Since) > maxSplit) {
		return usage("--by day takes at most %s: ask for each year separately", fleet.Span(maxSplit))
	}
	if cmd.Flags().Changed("close") {
		return o.close(cmd, f, view.zone)
	}
	if view.Report, err = o.await(cmd, f, time.Duration(o.wait)); err != nil {
		return err
	}
	if o.count || o.refill {
		if err := o.countAll(cmd, f, &view); err != nil {
			return err
		}
	}
	switch out := cmd.OutOrStdout(); {
	case o.json:
		err = view.writeJSON(verbatim(out))
	case o.csv && view.counts != nil:
		if err = view.writeProblemsBesideCounts(cmd.ErrOrStderr()); err == nil {
			err = view.writeCountCSV(verbatim(out))
		}
	case o.csv:
		view.writeProblems(cmd.ErrOrStderr())
		err = view.writeCSV(verbatim(out))
	default:
		err = view.writeText(out)
	}
	if err != nil {
		return err
	}
	return suggestDay(view.verdict(), o.Pattern)
}

// suggestDay adds a hint to the error for a pattern that matches no edge, and looks like a day.
func suggestDay(err error, pattern string) error {
	_, notDate := time.Parse(time.DateOnly, pattern)
	isDay := notDate == nil || pattern == "today" || pattern == "yesterday"
	if isDay && errors.Is(err, periods.ErrNoMatch) {
		return fmt.Errorf("%w; did you mean `hub reconcile --day %s`?", err, pattern)
	}
	return err
}

// verbatim returns a writer that leaves the names of commands in users' text as they are.
func verbatim(out io.Writer) io.Writer {
	if w, ok := out.(node.AdviceWriter); ok {
		return w.Writer
	}
	return out
}

// check refuses flags that do not fit together.
func (o *reconcileFlags) check(cmd *cobra.Command) error {
	given := cmd.Flags().Changed
	for _, name := range []string{"day", "from", "to", "zone", "stream", "sink"} {
		if given(name) && cmd.Flag(name).Value.String() == "" { // as from a script's unset variable
			return usage("--%s is empty: give it a value, or leave it out", name)
		}
	}
	for _, pair := range [][2]string{{"day", "from"}, {"day", "to"}, {"json", "csv"}, {"sink", "at-hub"}, {"close", "wait"}, {"close", "csv"}, {"close", "by"}} {
		if given(pair[0]) && given(pair[1]) {
			return usage("give --%s or --%s, not both", pair[0], pair[1])
		}
	}
	if err := o.checkCount(given); err != nil {
		return err
	}
	switch {
	case cmd.Flags().NArg() == 1 && o.Pattern == "":
		return usage("the pattern is empty: give an edge's name, or leave it out for all edges")
	case given("by") && o.by != "day":
		return usage("--by %q: the only unit is day", o.by)
	case given("close"):
		return commands.CheckReason(o.reason)
	case o.wait < 0:
		return usage("--wait is negative: write it like 30s or 2h")
	}
	return nil
}

// askHub sends a command that waits for edges, other clusters and sinks.
func askHub(cmd *cobra.Command, f *cli.Flags, name string, request, answer any) error {
	ctx, cancel := admin.WithPatience(cmd.Context(), 2*time.Minute)
	defer cancel()
	return f.DoContext(ctx, cmd, name, request, answer)
}

// await asks until nothing waits, or the time is over. Once the hub has answered, it may restart meanwhile.
// Without --wait, it asks again only for a late sink that makes progress.
func (o *reconcileFlags) await(cmd *cobra.Command, f *cli.Flags, wait time.Duration) (*completeness.Report, error) {
	show, began, answered := cli.ShowStatus(cmd), time.Now(), false
	defer show("")
	o.Fresh = true
	var late lateSinks
	for {
		r, req := &completeness.Report{}, o.Request
		req.ID = late.requestID()
		err := askHub(cmd, f, completeness.ReportCommand, req, r)
		left, progress := wait-time.Since(began), "the hub does not answer"
		if err == nil {
			o.Until, answered, progress = r.Until, true, awaited(r)
		}
		if advancing := late.observe(r, time.Now()); advancing && !cmd.Flags().Changed("wait") {
			show("waiting for a sink")
			if !retry.Sleep(cmd.Context(), time.Second) {
				return nil, cmd.Context().Err()
			}
			continue
		}
		if left <= 0 || progress == "" || err != nil && (!answered || node.ExitCode(err) != node.ExitUnavailable) {
			return r, err
		}
		show(fmt.Sprintf("%s left: %s", fleet.Span(left), progress))
		if !retry.Sleep(cmd.Context(), min(left, time.Second+time.Since(began)/20, 15*time.Second)) {
			return nil, cmd.Context().Err()
		}
	}
}

// awaited says what a report still waits for, or returns "".
func awaited(r *completeness.Report) string {
	var first string
	waiting := map[string]bool{}
	for _, b := range r.Blocks {
		for i := range b.Shops {
			if s := &b.Shops[i]; s.Waits() && !(s.Delay.Stuck && completeness.Worst(s.Periods, r.Interval) == completeness.Gap) {
				waiting[s.Edge] = true
				if first == "" {
					first = s.Edge
				}
			}
		}
	}
	switch {
	case len(waiting) > 1:
		return fmt.Sprintf("waiting for %s edges, such as %s", fleet.Number(uint64(len(waiting))), first)
	case len(waiting) == 1:
		return "waiting for " + first
	case len(r.Silent) > 0:
		return "waiting for a cluster to answer"
	case slices.ContainsFunc(r.Blocks, unconfirmed):
		return "waiting for a sink"
	}
	return ""
}

// unconfirmed reports whether a sink has answered from its memory. Its destination may have been restored since.
func unconfirmed(b completeness.Block) bool { return b.Problem != "" }

// verdict returns the error with a report's exit code. The output has named the cause.
func verdict(r *completeness.Report) error {
	worst := completeness.Complete
	for _, b := range r.Blocks {
		for _, s := range b.Shops {
			if state := completeness.Worst(s.Periods, r.Interval); state.Worse(worst) {
				worst = state
			}
		}
	}
	switch {
	case worst == completeness.Gap:
		return node.Exit(node.ExitNotWell, errors.New(""))
	case !worst.Final(), len(r.Silent)+len(r.Absent) > 0, slices.ContainsFunc(r.Blocks, unconfirmed):
		return node.Exit(node.ExitFailure, errors.New(""))
	case len(r.Blocks) == 0:
		return node.Exit(node.ExitFailure, periods.ErrNoMatch)
	}
	return nil
}

func (o *reconcileFlags) close(cmd *cobra.Command, f *cli.Flags, zone *time.Location) error {
	var done periods.CloseResult
	req, began := periods.CloseRequest{Request: o.Request, Reason: o.reason, Names: o.names}, time.Now()
	if err := askHub(cmd, f, periods.CloseCommand, req, &done); err != nil {
		return err
	}
	if cmd.Flags().NArg() == 0 || strings.Contains(o.Pattern, "*") {
		past := o.Request
		past.Interval = o.Within(completeness.Interval{Until: began})
		defer adviseWaiting(cmd, f, past, o.reason, zone)
	}
	if len(done.Elsewhere) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "hub: each cluster closes the periods of its own edges, so run this command also in: %s\n", strings.Join(done.Elsewhere, ", "))
	}
	if done.Endless {
		fmt.Fprintln(cmd.ErrOrStderr(), "hub: a closed gap has no end, so all later time counts as closed until its export returns. If that has ended by mistake, restore it now")
	}
	if done.Waiting > 0 && o.Until.After(time.Now()) {
		fmt.Fprintln(cmd.ErrOrStderr(), "hub: waiting time is closed only up to now. To close later time, run `hub edges pause NAME --until TIME --close REASON`")
	}
	for _, a := range done.Unacknowledged {
		fmt.Fprintf(cmd.ErrOrStderr(), "hub: %s also counts messages outside the gap, so it still fails the check. Once its cause is fixed, run `hub edges ack %s %[1]s`\n",
			a.Code, escape.ShellWord(a.Edge))
	}
	if o.json {
		o.recordSigned(cmd, f, io.Discard)
		return cli.WriteJSON(cmd.OutOrStdout(), done)
	}
	defer o.recordSigned(cmd, f, cmd.OutOrStdout())
	text := fmt.Sprintf("closed %s gaps", fleet.Number(uint64(done.Gaps)))
	if done.Gaps == 1 {
		text = "closed 1 gap"
	}
	var states []string
	if done.Waiting > 0 {
		states = append(states, "waiting")
	}
	if done.Unknown > 0 {
		states = append(states, "unknown")
	}
	switch rest := "the " + strings.Join(states, " and ") + " time"; {
	case len(states) > 0 && done.Gaps == 0:
		text = "closed " + rest
	case len(states) > 0:
		text += ", and " + rest
	case done.Gaps == 0 && len(done.Elsewhere) == 0:
		text += ": this period has none. --day or --from names another"
	}
	short := func(t time.Time) string { return shortTime(t, time.Now().In(zone)) }
	for _, g := range done.LeftOpen {
		text += fmt.Sprintf("\nleft open: %s %s to %s", escape.Line(g.Edge), short(g.Since), short(g.Until))
	}
	_, err := fmt.Fprintln(cmd.OutOrStdout(), text)
	if done.Gaps+len(states) > 0 {
		writeSignedSpan(cmd.OutOrStdout(), done.From, done.Until, zone)
	}
	return err
}
