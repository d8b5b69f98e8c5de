package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/config"
	"petiole/node"
	"petiole/node/ops/storagetool"
	"petiole/storage"
)

// This file holds the commands that change or copy a store.

func storageSalvage(f *Flags) *cobra.Command {
	var o storagetool.SalvageOptions
	var asJSON bool
	c := &cobra.Command{
		Use:   "salvage",
		Short: "Repair damaged stream files, keeping everything that is intact",
		Long: `Repair damaged stream files, keeping everything that is intact. Undamaged streams
are left alone. The damaged file is kept next to the new one as msgs.db.damaged-TIME,
so the disk needs space for both. Each stream keeps its three newest damaged files,
and at most 1 GiB of them beyond the newest. Lost messages become gaps, and are
listed. The running program does the same automatically when it finds damage.

The exit code is 0 if nothing is lost, and 1 if messages are lost or a file could
not be repaired.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, stop := untilInterrupted(cmd)
			defer stop()
			return f.withStore(cmd, func(s *storagetool.Store) error {
				o.Log = slog.New(slog.DiscardHandler) // discard the log, because the printed report has the same information
				line := showProgress(cmd)
				s.Progress = line.show
				done, err := s.Salvage(ctx, o)
				line.clear()
				if err != nil {
					return err
				}
				if asJSON {
					err = WriteJSON(cmd.OutOrStdout(), done)
				} else {
					err = writeSalvaged(cmd.OutOrStdout(), done)
				}
				left, lerr := s.BeyondSalvage()
				for _, d := range left {
					fmt.Fprintf(cmd.ErrOrStderr(), "note: damaged, and not a file of a stream: %s: %s\n  remedy: %s\n", d.File, d.Problem, d.Remedy)
				}
				err = errors.Join(err, lerr)
				lost, failed := uint64(0), 0
				for _, v := range done {
					if v.Report == nil {
						failed++
						continue
					}
					lost += v.Report.LostMsgs()
				}
				if err == nil && (lost > 0 || failed > 0) {
					err = node.Exit(node.ExitFailure, fmt.Errorf("%s lost, %s not repaired", count(lost, "message"), count(uint64(failed), "file")))
				}
				return err
			})
		},
	}
	c.Flags().StringVar(&o.Stream, "stream", "", "only this `stream`")
	addAccountFlag(c, "stream", &o.Stream)
	c.Flags().BoolVar(&o.All, "all", false, "also rebuild the files of undamaged streams")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// streamName returns how to refer to a stream in output: by its name, or by the number of its store
// (group) if the name is unknown.
func streamName(name string, group uint64) string {
	if name == "" {
		return fmt.Sprintf("group %d, which the list of streams does not have", group)
	}
	return "stream " + name
}

// spanList formats ranges of sequences. It abbreviates a long list.
func spanList(spans []storage.Span) string {
	const most = 20
	var b strings.Builder
	for i, s := range spans {
		if i == most {
			fmt.Fprintf(&b, " and %d more ranges", len(spans)-most)
			break
		}
		if i > 0 {
			b.WriteString(", ")
		}
		if s.First == s.Last {
			fmt.Fprint(&b, s.First)
		} else {
			fmt.Fprintf(&b, "%d to %d", s.First, s.Last)
		}
	}
	return b.String()
}

func writeSalvaged(out io.Writer, done []storagetool.Salvaged) error {
	p := &printer{out: out}
	for _, v := range done {
		name := streamName(v.Stream, v.Group)
		if v.Report == nil {
			p.line("%s: not repaired: %s", name, v.Problem)
			p.line("  remedy: %s; the file is as it was", v.Remedy)
			continue
		}
		r := v.Report
		former := "damaged"
		if v.Found == 0 && len(r.Damage) == 0 && r.LostMsgs() == 0 {
			former = "former"
			p.line("%s: rebuilt, %s kept", name, count(r.Kept, "message"))
		} else {
			p.line("%s: repaired, %s kept, %s lost", name, count(r.Kept, "message"), count(r.LostMsgs(), "message"))
		}
		if len(r.Lost) > 0 {
			p.line("  lost: %s", spanList(r.Lost))
		}
		if len(r.Doubtful) > 0 && r.Kept > 0 {
			p.line("  deleted messages may have reappeared among: %s", spanList(r.Doubtful))
		}
		if n := len(r.LostKeys); n > 0 {
			p.line("  lost state: %q", r.LostKeys)
		}
		if n := len(r.StaleKeys); n > 0 {
			p.line("  state of which an older copy is used: %q", r.StaleKeys)
		}
		for _, d := range r.Damage {
			p.line("  found: %s", d)
		}
		if r.Quarantined != "" {
			p.line("  the %s file is %s; remove it when you do not need it any more", former, r.Quarantined)
		}
	}
	if len(done) == 0 {
		p.line("no file of a stream is damaged, nothing has been changed")
	}
	return p.err
}

// printer prints lines, and keeps the first write error.
type printer struct {
	out io.Writer
	err error
}

func (p *printer) line(format string, args ...any) {
	if p.err == nil {
		_, p.err = fmt.Fprintf(p.out, format+"\n", args...)
	}
}

func storageCompact(f *Flags) *cobra.Command {
	var o storagetool.CompactOptions
	var asJSON bool
	c := &cobra.Command{
		Use:   "compact",
		Short: "Shrink stream files that are mostly unused space",
		Long: `Shrink stream files that are mostly unused space. The disk needs space for a copy
of their contents. The running program does the same automatically.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, stop := untilInterrupted(cmd)
			defer stop()
			return f.withStore(cmd, func(s *storagetool.Store) error {
				line := showProgress(cmd)
				s.Progress = line.show
				done, err := s.Compact(ctx, o)
				line.clear()
				if err != nil {
					return err
				}
				if asJSON {
					err = WriteJSON(cmd.OutOrStdout(), done)
				} else {
					err = writeCompacted(cmd.OutOrStdout(), done)
				}
				failed := uint64(0)
				for _, c := range done {
					if c.Problem != "" {
						failed++
					}
				}
				if err == nil && failed > 0 {
					err = node.Exit(node.ExitFailure, fmt.Errorf("%s not compacted", count(failed, "file")))
				}
				return err
			})
		},
	}
	c.Flags().StringVar(&o.Stream, "stream", "", "only this `stream`")
	addAccountFlag(c, "stream", &o.Stream)
	c.Flags().BoolVar(&o.All, "all", false, "also compact files that would shrink little")
	c.Flags().BoolVar(&o.Decompress, "decompress", false, "rewrite compressed files without compression")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

func writeCompacted(out io.Writer, done []storagetool.Compacted) error {
	p := &printer{out: out}
	for _, c := range done {
		name := streamName(c.Stream, c.Group)
		switch {
		case c.Problem != "":
			p.line("%s: not compacted: %s", name, c.Problem)
			p.line("  remedy: %s", c.Remedy)
		case c.Report == nil:
			p.line("%s: not worth it, %s with %s of messages in it", name, size(c.Waste.File), size(c.Waste.Live))
		default:
			p.line("%s: %s, was %s, in %s", name, size(c.Report.After), size(c.Report.Before), c.Report.Duration.Round(time.Millisecond))
		}
	}
	return p.err
}

// noteConsent says what a restored edge allows its hub. The owner may have withdrawn it since the backup.
func noteConsent(p *printer, dir string) {
	text, _ := os.ReadFile(filepath.Join(dir, config.LinkFile)) // a missing or invalid file allows nothing
	choices, _ := config.ParseChoices(config.LinkFile, text)
	edge := node.CommandName(config.Edge)
	if choices.Logs != nil && *choices.Logs {
		p.line("note: as in the backup, the hub may read this edge's log; `%s allow --logs=false` withdraws that", edge)
	}
	if len(choices.Upgrades) > 0 {
		p.line("note: as in the backup, the hub may install releases signed by %s; `%s allow --upgrades none` withdraws that", strings.Join(choices.Upgrades, " or "), edge)
	}
}

func storageRestore(f *Flags) *cobra.Command {
	return &cobra.Command{
		Use:   "restore FROM",
		Short: "Restore the store from a backup",
		Long: `Restore the store from a backup, which is a file or a directory. The store directory
must be empty or not exist. The whole backup is verified before anything is put in
place. Never start both the original and the restored store.

An edge with a restored store finds out what its hub has received since the backup,
and continues from the last point that both agree on.`,
		Args: exactArgs(1, "the name of a backup"),
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := f.storeDir(cmd)
			if err != nil {
				return err
			}
			printLeftovers(cmd, storagetool.Leftovers(dir))
			ctx, stop := untilInterrupted(cmd)
			defer stop()
			// A forged backup's window and list of files may take 120 MiB. Garbage must not double that.
			defer debug.SetGCPercent(debug.SetGCPercent(20))
			line := showProgress(cmd)
			m, err := storagetool.Restore(ctx, args[0], dir, storagetool.RestoreOptions{Program: f.kind().String(), Progress: line.show})
			line.clear()
			if err != nil {
				return storageError(err)
			}
			p := &printer{out: cmd.OutOrStdout()}
			p.line("%s: restored as of %s, %s, %s", dir, m.Created.Format(time.RFC3339), count(uint64(m.FileCount), "file"), size(m.FileBytes))
			noteConsent(p, dir)
			if storagetool.IsNodeStore(dir) {
				p.line("note: restored replicas never vote; the cluster replaces them. If the whole cluster is lost, start this node and run `%s recover`", node.CommandName(f.kind()))
			}
			if m.HasOrders && f.kind() == config.Hub {
				p.line("note: the backup lacks later orders and cancellations. Unless its cluster still has those, the hub sends the edges no orders "+
					"until you have reviewed `%s orders` and accepted the restore; `%[1]s status --check` says how", node.CommandName(config.Hub))
			}
			if len(m.Behind) > 0 {
				p.line("note: %s", behindText(&m.Manifest))
			}
			if m.Damaged {
				p.line("note: the store was damaged when it was copied; `%s storage verify` says where", node.CommandName(f.kind()))
			}
			return p.err
		},
	}
}

// untilInterrupted returns a context that the first stop signal cancels, so that a command can
// clean up. Cleaning up may take long with a large file. A second signal therefore kills the
// process; that cannot damage a store.
func untilInterrupted(cmd *cobra.Command) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}

// exactArgs returns a validator that requires n arguments. The parameter which describes those
// arguments in the usage error.
func exactArgs(n int, which string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != n {
			return node.Exit(node.ExitUsage, fmt.Errorf("%s needs %s", cmd.CommandPath(), which))
		}
		return nil
	}
}
