package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"petiole/internal/app"
	"petiole/internal/escape"
	"petiole/internal/fleet/reduce/rule"
	"petiole/internal/ops/dryrun"
)

// maxCSV limits a file, which is read into memory.
const maxCSV = 128 << 20

// tryFlags are the flags of `export try`.
type tryFlags struct {
	files   []string
	csv     dryrun.CSV
	request dryrun.Request
	asJSON  bool
}

// ExportTryCommand returns `export try`, which shows what a rule would send.
func ExportTryCommand(f *Flags) *cobra.Command {
	var t tryFlags
	c := &cobra.Command{
		Use:   "try RULE",
		Short: "Show what a rule would send of a CSV file or a stream, and what it saves",
		Long: fmt.Sprintf(`Show what an export with this rule would send, and what it saves. Nothing is sent or changed.

  %[1]s export try 'changes deadband=2 heartbeat=1h' --csv temps.csv --time timestamp --value temp
  %[1]s export try 'every=1h fields=Total stats=sum time=InvoiceDate' --csv sales.csv
  %[1]s export try 'every=15m fields=temp' --stream READINGS --subject 'plant.*.oven'

A rule has one of two forms. docs/summaries.md explains the words.

  changes [deadband=2] [heartbeat=1h] [fields=a,b.c]
  every=1h [fields=a,b.c] [stats=min,max,mean,sum,first,last] [time=FIELD] [wait=1m]
           [by=FIELD] [tokens=1,2] [zone=Europe/Berlin]`, f.kind()),
		Args: cobra.ArbitraryArgs, // a rule without quotes arrives as several
		RunE: func(cmd *cobra.Command, args []string) error {
			report, err := t.run(cmd, f, args)
			if err != nil {
				return err
			}
			if t.asJSON {
				err = WriteJSON(cmd.OutOrStdout(), report)
			} else {
				writeDryRun(cmd.OutOrStdout(), report)
			}
			if report.Ledger.Unreadable == report.Readings.Msgs {
				return app.Exit(app.ExitData, errors.New("the rule can read none of the readings, so it would send nothing"))
			}
			return err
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
	flags.StringVar(&t.request.Stream, "stream", "", "`name` of a stream of the running program")
	flags.StringVar(&t.request.Account, "account", "", "the stream's `account`, if several have that name")
	flags.StringVar(&t.csv.Subject, "subject", "", "`subject` of the rows, such as plant.{COLUMN}.temp; with --stream, a filter")
	flags.UintVar(&t.request.Show, "show", 5, "`number` of results to print")
	flags.BoolVar(&t.asJSON, "json", false, "print JSON")
	return c
}

func (t *tryFlags) run(cmd *cobra.Command, f *Flags, args []string) (*dryrun.Report, error) {
	if err := t.check(args); err != nil {
		return nil, app.Exit(app.ExitUsage, err)
	}
	r, err := rule.Parse(strings.Join(args, " "))
	if err != nil {
		return nil, app.Exit(app.ExitUsage, err)
	}
	if t.request.Stream != "" {
		var report dryrun.Report
		t.request.Rule, t.request.Filter = r.String(), t.csv.Subject
		return &report, f.DoContext(cmd.Context(), cmd, dryrun.Command, t.request, &report)
	}
	run, err := dryrun.NewFiles(r, t.csv, t.request.Show)
	if err != nil {
		return nil, app.Exit(app.ExitUsage, err)
	}
	for _, name := range t.files {
		data, err := readCSV(name, cmd.InOrStdin())
		if err != nil {
			return nil, app.Exit(app.ExitData, err)
		}
		if err := run.Read(name, data); err != nil {
			return nil, app.Exit(app.ExitData, fmt.Errorf("%s: %w", name, err))
		}
	}
	return run.Finish(), nil
}

func (t *tryFlags) check(args []string) error {
	for _, arg := range args {
		if strings.HasSuffix(strings.ToLower(arg), ".csv") && !strings.Contains(arg, "=") {
			return fmt.Errorf("write --csv before each file, also before %q", arg)
		}
	}
	switch {
	case (t.files == nil) == (t.request.Stream == ""):
		return errors.New("name the readings with either --csv FILE or --stream NAME")
	case t.files == nil && t.csv != dryrun.CSV{Subject: t.csv.Subject}:
		return errors.New("--time, --value, --time-zone, --decimal and --dates are for --csv; for a stream, write fields= and time= in the rule")
	case t.files != nil && t.request.Account != "":
		return errors.New("--account is for --stream")
	}
	return nil
}

func readCSV(name string, in io.Reader) ([]byte, error) {
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		in = file
	}
	data, err := io.ReadAll(io.LimitReader(in, maxCSV+1))
	if len(data) > maxCSV {
		return nil, fmt.Errorf("%s has more than %s; split it, and repeat --csv", name, Bytes(maxCSV))
	}
	return data, err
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
	if l := r.Ledger; l.Sent > 0 {
		row("readings", "%d = %d sent + %d unchanged + %d unreadable", r.Readings.Msgs, l.Sent, l.Unchanged, l.Unreadable)
	} else {
		row("readings", "%d = %d summarised + %d unreadable; %d late, %d partial summaries", r.Readings.Msgs, l.Summarised, l.Unreadable, l.Late, l.Partial)
	}
	if r.Results.Msgs > 0 {
		row("sends", "%s, %s instead of %s", count(r.Results.Msgs, "message"), Bytes(r.Results.Bytes), Bytes(r.Readings.Bytes))
		row("that is", "%s, before compression", r.Saving())
	}
	for _, note := range r.Notes {
		row("note", "%s", note)
	}
}
