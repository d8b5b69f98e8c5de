package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"petiole/internal/base/escape"
	"petiole/internal/config/input"
	"petiole/internal/fleet/rule"
	"petiole/node"
	"petiole/node/ops/dryrun"
)

// tryFlags are the flags of `export try`.
type tryFlags struct {
	files      []string
	recordings []string
	csv        dryrun.CSV
	request    dryrun.Request
	asJSON     bool
}

// ExportTryCommand returns `export try`, which shows what a rule would send.
func ExportTryCommand(f *Flags) *cobra.Command {
	var t tryFlags
	c := &cobra.Command{
		Use:   "try RULE",
		Short: "Show what a rule would send of a file or a stream, and what it saves",
		Long: fmt.Sprintf(`Show what an export with this rule would send, and what it saves. Nothing is sent or changed.

  %[1]s export try 'changes deadband=2 heartbeat=1h' --csv temps.csv --time timestamp --value temp
  %[1]s export try 'every=1h fields=Total stats=sum time=InvoiceDate' --csv sales.csv
  %[1]s export try 'changes read=kepware deadband=1%%' --jsonl recorded.jsonl
  %[1]s export try 'every=15m fields=temp' --stream READINGS --subject 'plant.*.oven'

With --jsonl, each line is a message as mosquitto_sub -F %%j prints it, or has this form:

  {"subject":"plant.m1","time":"2027-02-09T09:00:00Z","payload":"21.5"}

A rule has changes, every, or both. docs/reference/summaries.md and docs/reference/readings.md explain the words.

  changes  [deadband=1%%,temp:2] [heartbeat=1h]
  every=1h [stats=min,max,mean,sum,first,last,increase] [time=FIELD] [wait=1m] [hold=2h]
           [tokens=1,2] [zone=Europe/Berlin]; shifts=06:00,14:00,22:00 may replace every
  either   [fields=a,b.c] [by=FIELD] [read=json|kepware|opcua|senml|list:ARRAY,NAME,VALUE]`, f.kind()),
		Args: cobra.ArbitraryArgs, // a rule without quotes arrives as several
		RunE: func(cmd *cobra.Command, args []string) error {
			report, err := t.run(cmd, f, args)
			if err != nil {
				return err
			}
			if typo := rule.Typo(report.Rule); typo != "" {
				report.Notes = append(report.Notes, typo)
			}
			if t.asJSON {
				err = WriteJSON(cmd.OutOrStdout(), report)
			} else {
				writeDryRun(cmd.OutOrStdout(), report)
			}
			return cmp.Or(t.judge(report, cmd.ErrOrStderr()), err)
		},
	}
	flags := c.Flags()
	flags.SortFlags = false
	flags.StringArrayVar(&t.files, "csv", nil, "CSV `file` with a reading in each row, or - for standard input; may be repeated")
	flags.StringVar(&t.csv.Time, "time", "", "`column` that says when a row arrives (default: the rule's time field)")
	flags.StringVar(&t.csv.Value, "value", "", "`column` that is the whole payload (default: the row as a JSON object)")
	flags.StringVar(&t.csv.Zone, "time-zone", "", "`zone` of the --time column (default: UTC, or the rule's zone for its time field)")
	flags.StringVar(&t.csv.Decimal, "decimal", "", "decimal `mark`, if the file leaves it open: point or comma")
	flags.StringVar(&t.csv.Dates, "dates", "", "`form` of dates, if the file leaves it open: dmy, mdy or ymd")
	flags.StringArrayVar(&t.recordings, "jsonl", nil, "`file` with a recorded message on each line, or - for standard input; may be repeated")
	flags.StringVar(&t.request.Stream, "stream", "", "`name` of a stream of the running program")
	flags.StringVar(&t.request.Account, "account", "", "the stream's `account`, if several have that name")
	flags.StringVar(&t.csv.Subject, "subject", "", "`subject` of the rows, such as plant.{COLUMN}.temp; with --jsonl or --stream, a filter or 'topic FILTER'")
	flags.UintVar(&t.request.Show, "show", 5, "`number` of results to print")
	flags.BoolVar(&t.asJSON, "json", false, "print JSON")
	return c
}

func (t *tryFlags) run(cmd *cobra.Command, f *Flags, args []string) (*dryrun.Report, error) {
	if err := t.check(args); err != nil {
		return nil, node.Exit(node.ExitUsage, err)
	}
	r, err := rule.Parse(strings.Join(args, " "))
	if err != nil {
		return nil, node.Exit(node.ExitUsage, err)
	}
	if filter, ok := input.CutTopic(t.csv.Subject); ok {
		subjects, err := input.TopicSubjects(filter)
		if err != nil {
			return nil, node.Exit(node.ExitUsage, fmt.Errorf("--subject: %w", err))
		}
		t.csv.Subject = subjects[0] // without the parent, as in the rule's export
	}
	if t.request.Stream != "" {
		var report dryrun.Report
		t.request.Rule, t.request.Filter = r.String(), t.csv.Subject
		return &report, f.DoContext(cmd.Context(), cmd, dryrun.Command, t.request, &report)
	}
	var run fileRun
	if t.recordings != nil {
		run, err = dryrun.NewRecording(r, t.csv.Subject, t.request.Show)
	} else {
		run, err = dryrun.NewFiles(r, t.csv, t.request.Show)
	}
	if err != nil {
		return nil, node.Exit(node.ExitUsage, err)
	}
	for _, name := range slices.Concat(t.files, t.recordings) {
		if err := readInto(run, name, cmd.InOrStdin()); err != nil {
			return nil, node.Exit(node.ExitData, err)
		}
	}
	report := run.Finish()
	if report.Readings.Msgs == 0 {
		return nil, node.Exit(node.ExitData, fmt.Errorf("the recording has no message on %q; record for longer, or check --subject", cmp.Or(t.csv.Subject, ">")))
	}
	return report, nil
}

// judge fails or warns if the results lack readings. A recording normally begins before its Sparkplug births, and
// JSON normally goes to a file, where its notes stay unread.
func (t *tryFlags) judge(r *dryrun.Report, stderr io.Writer) error {
	switch {
	case r.Undefined.Msgs > 0 && t.request.Stream != "":
		return node.Exit(node.ExitData, errors.New(r.Undefined.String()))
	case r.Ledger.Unreadable == r.Readings.Msgs && r.Results.Msgs == 0:
		return node.Exit(node.ExitData, errors.New("the rule can read none of the readings, so it would send nothing"))
	case t.asJSON && r.Ledger.Unreadable > 0:
		fmt.Fprintf(stderr, "warning: the results are incomplete: the rule cannot read %d of %d readings; see \"notes\"\n", r.Ledger.Unreadable, r.Readings.Msgs)
	}
	return nil
}

func (t *tryFlags) check(args []string) error {
	for _, arg := range args {
		for _, format := range []string{"csv", "jsonl"} {
			if strings.HasSuffix(strings.ToLower(arg), "."+format) && !strings.Contains(arg, "=") {
				return fmt.Errorf("write --%s before each file, also before %q", format, arg)
			}
		}
	}
	switch sources := min(1, len(t.files)) + min(1, len(t.recordings)) + min(1, len(t.request.Stream)); {
	case sources != 1:
		return errors.New("name the readings with one of --csv FILE, --jsonl FILE and --stream NAME")
	case t.files == nil && t.csv != dryrun.CSV{Subject: t.csv.Subject}:
		return errors.New("--time, --value, --time-zone, --decimal and --dates are for --csv; otherwise write fields= and time= in the rule")
	case t.request.Stream == "" && t.request.Account != "":
		return errors.New("--account is for --stream")
	}
	return nil
}

// fileRun is a dry run on files of one format.
type fileRun interface {
	Read(name string, in io.Reader) error
	Finish() *dryrun.Report
}

// readInto gives run the named file, or in for "-".
func readInto(run fileRun, name string, in io.Reader) error {
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return err
		}
		defer file.Close()
		in = file
	}
	if err := run.Read(name, in); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// outcomes returns the terms of the sum of readings.
func outcomes(l dryrun.Ledger) string {
	var terms, beside string
	changes := l.Sent+l.Unchanged > 0
	if l.Summarised > 0 || !changes {
		terms, beside = fmt.Sprintf("%d summarised + ", l.Summarised), fmt.Sprintf("; %d late, %d partial summaries", l.Late, l.Partial)
	}
	if changes {
		terms += fmt.Sprintf("%d sent + %d unchanged + ", l.Sent, l.Unchanged)
	}
	if l.Skipped > 0 {
		terms += fmt.Sprintf("%d skipped + ", l.Skipped)
	}
	return fmt.Sprintf("%s%d unreadable%s", terms, l.Unreadable, beside)
}

func writeDryRun(out io.Writer, r *dryrun.Report) {
	for _, m := range r.First {
		fmt.Fprintln(out, escape.Line(m.Subject+" "+m.Data))
	}
	if shown := uint64(len(r.First)); shown > 0 {
		if shown < r.Results.Msgs {
			fmt.Fprintf(out, "and %d more (--show)\n", r.Results.Msgs-shown)
		}
		fmt.Fprintln(out)
	}
	row := func(label, format string, args ...any) {
		fmt.Fprintf(out, "%-10s%s\n", label, escape.Line(fmt.Sprintf(format, args...)))
	}
	row("rule", "%s", r.Rule)
	row("readings", "%d = %s", r.Readings.Msgs, outcomes(r.Ledger))
	if r.Results.Msgs > 0 {
		row("sends", "%s, %s instead of %s", count(r.Results.Msgs, "message"), Bytes(r.Results.Bytes), Bytes(r.Readings.Bytes))
		row("that is", "%s, before compression", r.Saving())
	}
	for _, note := range r.Notes {
		row("note", "%s", note)
	}
}
