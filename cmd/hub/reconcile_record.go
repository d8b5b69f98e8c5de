package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/sinks/sink"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
)

// recordSigned lets each table with the setting remember record the rows of the gaps that have this command's reason.
// A failure only warns, because the gaps are closed all the same.
func (o *reconcileFlags) recordSigned(cmd *cobra.Command, f *cli.Flags, out io.Writer) {
	var r completeness.Report
	if err := askHub(cmd, f, completeness.ReportCommand, o.Request, &r); err != nil {
		fmt.Fprintln(cmd.ErrOrStderr(), escape.Line("hub: if the gaps have deleted rows, repeat the command to record them: "+err.Error()))
		return
	}
	for i := range r.Blocks {
		b := &r.Blocks[i]
		span := o.signedSpan(b)
		if b.Table == "" || span.Until.IsZero() {
			continue
		}
		if err := o.recordBlock(cmd, f, b, span, out); err != nil {
			const format = "hub: %s has not recorded the signed rows, so no refill writes any row of their time; the same command tries again: %v"
			fmt.Fprintln(cmd.ErrOrStderr(), escape.Line(fmt.Sprintf(format, b.Label, err)))
		}
	}
}

// signedSpan returns the time of a block's gaps whose rows may need records, or the zero value.
func (o *reconcileFlags) signedSpan(b *completeness.Block) (span completeness.Interval) {
	for i := range b.Shops {
		s := &b.Shops[i]
		if len(o.names) > 0 && !slices.Contains(o.names, s.Edge) {
			continue
		}
		for _, p := range s.Periods {
			switch {
			case !sink.SignedRows(p, o.reason):
			case span.Until.IsZero():
				span = p.Interval
			default:
				span = span.Join(p.Interval)
			}
		}
	}
	return span
}

func (o *reconcileFlags) recordBlock(cmd *cobra.Command, f *cli.Flags, b *completeness.Block, span completeness.Interval, out io.Writer) error {
	req := o.countRequest(b, span)
	req.Midnights, req.Record = midnights(span, time.UTC), o.reason
	c, err := pollCount(cmd, f, b.Label, req)
	if err != nil {
		return err
	}
	if c.Problem != "" {
		return errors.New(c.Problem)
	}
	if c.Recorded > 0 {
		fmt.Fprintln(out, escape.Line(b.Label+": recorded "+fleet.Plural(c.Recorded, "row", "rows")+" as deleted on purpose"))
	}
	if c.Unsigned > 0 {
		fmt.Fprintln(cmd.ErrOrStderr(), escape.Line("hub: "+b.Label+" lacks more rows than the last count has found, so a gap is open again: see it with --count"))
	}
	return nil
}
