package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/base/escape"
	"petiole/internal/config"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/nats/broker"
	"petiole/node"
	"petiole/node/ops/storagetool"
	"petiole/storage"
)

// storageCommand returns the parent of the commands that work on a store.
func storageCommand(f *Flags) *cobra.Command {
	names := "stat, verify, dump, salvage, compact, move, backup, restore or import"
	c := &cobra.Command{
		Use:   "storage",
		Short: "Inspect, repair or back up the store",
		Long: `Inspect, repair or back up the store. Pass the same -c or -sd as to the program, and
stop it for all commands but backup. stat, verify, dump and backup do not change the store.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return node.Exit(node.ExitUsage, fmt.Errorf("%s needs a command: %s", cmd.CommandPath(), names))
		},
	}
	c.AddCommand(storageStat(f), storageVerify(f), storageDump(f),
		storageSalvage(f), storageCompact(f), storageMove(f), storageBackup(f), storageRestore(f), storageImport(f))
	if f.kind() == config.Edge {
		c.AddCommand(storageReset(f))
		names += "; or reset, for a new edge"
	}
	return c
}

// storeDir returns the store directory that the flags identify.
func (f *Flags) storeDir(cmd *cobra.Command) (string, error) {
	cfg, err := f.Load(cmd)
	if err != nil {
		return "", err
	}
	dir, err := node.StoreDir(f.kind(), cfg)
	return dir, node.Exit(node.ExitConfig, err)
}

// withStore opens the store that the flags identify, and calls fn with it.
func (f *Flags) withStore(cmd *cobra.Command, fn func(*storagetool.Store) error) error {
	dir, err := f.storeDir(cmd)
	if err != nil {
		return err
	}
	s, err := storagetool.Open(dir)
	printLeftovers(cmd, storagetool.Leftovers(dir))
	if err != nil {
		return f.openError(dir, err)
	}
	defer s.Close() // ignore the error: Close only releases the lock
	s.Program = f.kind().String()
	cmd.SetOut(output{cmd.OutOrStdout()})
	return storageError(fn(s))
}

// openError adds the remedy and the exit code to the reason why a store does not open.
func (f *Flags) openError(dir string, err error) error {
	switch {
	case errors.Is(err, storage.ErrLocked):
		return node.Exit(node.ExitCannotStore, fmt.Errorf("store directory %s is %w: stop it first, or look at a copy; `%s status` asks a running one", dir, storage.ErrLocked, node.CommandName(f.kind())))
	case errors.Is(err, storagetool.ErrNoStore):
		return node.Exit(node.ExitCannotStore, fmt.Errorf("%w; say where the store is with -c or -sd", err))
	}
	return node.Exit(node.ExitCannotStore, err)
}

// output wraps a command's output, so that a write error is not reported as a storage failure.
type output struct{ io.Writer }

func (o output) Write(b []byte) (int, error) {
	n, err := o.Writer.Write(b)
	if err != nil {
		err = node.Exit(node.ExitFailure, fmt.Errorf("print: %w", err))
	}
	return n, err
}

// printLeftovers lists the files that killed storage commands have left behind.
func printLeftovers(cmd *cobra.Command, left []storagetool.Leftover) {
	for _, l := range left {
		fmt.Fprintln(cmd.ErrOrStderr(), "note:", l)
	}
}

// storageError adds the exit code to an error from storagetool.
func storageError(err error) error {
	var coded *node.Error
	switch {
	case err == nil || errors.As(err, &coded):
		return err
	case errors.Is(err, storagetool.ErrNotBackup), errors.Is(err, storagetool.ErrBadBackup), errors.Is(err, storagetool.ErrDamaged),
		errors.Is(err, storagetool.ErrNoBackup), errors.Is(err, storagetool.ErrOtherProgram), errors.Is(err, context.Canceled),
		errors.Is(err, storagetool.ErrUnsettled), errors.Is(err, catalog.ErrNotMoved), errors.Is(err, storagetool.ErrNotReset):
		return node.Exit(node.ExitFailure, err)
	case errors.Is(err, storagetool.ErrNoStream):
		return node.Exit(node.ExitUsage, err)
	case errors.Is(err, storage.ErrFormat), errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS), errors.Is(err, storage.ErrLocked), errors.Is(err, storagetool.ErrExists), errors.Is(err, fs.ErrNotExist):
		return node.Exit(node.ExitCannotStore, err)
	}
	return node.Exit(node.ExitStorage, err)
}

func storageStat(f *Flags) *cobra.Command {
	var asJSON bool
	c := &cobra.Command{
		Use:   "stat",
		Short: "Show the store's contents and disk usage",
		Long: `Show the store's contents and disk usage. The exit code is 1 if the command finds
damage, and 0 otherwise. It reads much less of the store than verify does.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withStore(cmd, func(s *storagetool.Store) error {
				st, err := s.Stat()
				if err != nil {
					return err
				}
				if asJSON {
					err = WriteJSON(cmd.OutOrStdout(), st)
				} else {
					err = writeStat(cmd.OutOrStdout(), st, f.kind().String())
				}
				if err == nil && len(st.Damage) > 0 {
					err = node.Exit(node.ExitFailure, fmt.Errorf("store directory %s is damaged: %s", st.StoreDir, count(uint64(len(st.Damage)), "finding")))
				}
				return err
			})
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// size formats a file size like [Bytes], but takes a signed number.
func size(n int64) string { return Bytes(uint64(max(n, 0))) }

func writeStat(out io.Writer, st *storagetool.Stat, program string) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	row := func(name, format string, args ...any) { fmt.Fprintf(w, "%s\t%s\n", name, fmt.Sprintf(format, args...)) }
	row("store", "%s", st.StoreDir)
	for i := range st.Streams {
		s := &st.Streams[i]
		name := fmt.Sprintf("stream %s (group %d)", s.Name, s.Group)
		if s.Memory {
			row(name, "in memory")
			continue
		}
		switch {
		case s.Damaged:
			row(name, "cannot be read, see damage")
			row("", "file %s", size(s.File))
		case s.Pending:
			row(name, "no file yet, the next start makes it from the log")
		case s.Messages == 0:
			row(name, "empty, last was %d", s.Last)
		default:
			row(name, "%s (%s), %d to %d", count(s.Messages, "message"), Bytes(s.Bytes), s.First, s.Last)
		}
		if !s.Damaged && !s.Pending {
			text := fmt.Sprintf("file %s: %s used, %s free pages, %s allocated ahead", size(s.File), size(s.File-s.Free-s.Reserved), size(s.Free), size(s.Reserved))
			if s.Messages > 0 {
				text += fmt.Sprintf("; %.0f bytes per message, the file is %.2f times the size of the messages", s.PerMsg, s.Space)
			}
			row("", "%s", text)
		}
		if s.Compressed {
			row("", "has used compression: versions without it refuse the store until you run `storage compact --decompress`")
		}
		if s.Compact && s.DiskFree < s.CompactNeeds {
			row("", "compaction is due and postponed: it needs %s beside the file, the file system has %s; make room", size(s.CompactNeeds), size(s.DiskFree))
		}
		if s.LogRecords > 0 && !s.Damaged {
			row("", "and %s in the log only, which the next start applies", count(s.LogRecords, "record"))
		}
	}
	l := &st.Log
	if l.Records > 0 {
		row("log", "%s (%s) in %s, LSN %d to %d", count(l.Records, "record"), size(l.Bytes), count(uint64(l.Segments), "segment"), l.Oldest, l.Newest)
	} else {
		row("log", "no records (%s) in %s", size(l.Bytes), count(uint64(l.Segments), "segment"))
	}
	row("", "%s preallocated, %s (%s)", size(l.Preallocated), count(uint64(l.Spares), "spare segment"), size(l.SpareBytes))
	row("meta.db", "%s", size(st.MetaBytes))
	if st.BallastBytes > 0 {
		row("ballast", "%s, released when the disk is full", size(st.BallastBytes))
	}
	if st.ParkedBytes > 0 {
		row("parked", "%s (%s) that repairs have put aside; remove them when you do not need them",
			count(uint64(st.ParkedFiles), "damaged file"), size(st.ParkedBytes))
	}
	t := &st.Total
	row("total", "%s (%s) in files of %s: %s used, %s reserved", count(t.Messages, "message"), Bytes(t.Content), size(t.Disk), size(t.Used), size(t.Reserved))
	if t.PerContent > 0 {
		row("", "the used part of the files is %.2f times the size of the messages", t.PerContent)
	}
	if wr := st.Written; st.Amplification > 0 {
		row("written", "%.2f times the size of the messages, since %s: %s of messages, %s of log, %s of streams' files",
			st.Amplification, wr.Since.Format(time.DateOnly), Bytes(wr.Messages), Bytes(wr.Log), Bytes(wr.Files))
	}
	for _, d := range st.Damage {
		row("damage", "%s", d)
	}
	if len(st.Damage) > 0 {
		row("", "`%s storage verify` lists all damage, and what to do about it", program)
	}
	return w.Flush()
}

func storageVerify(f *Flags) *cobra.Command {
	var asJSON bool
	c := &cobra.Command{
		Use:   "verify",
		Short: "Read the whole store and report damage",
		Long: `Read the whole store and report what is damaged, where, and what can be done.
Nothing is changed. The exit code is 0 if nothing is damaged and 1 otherwise.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withStore(cmd, func(s *storagetool.Store) error {
				line := showProgress(cmd)
				s.Progress = line.show
				r, err := s.Verify()
				line.clear()
				if err != nil {
					return err
				}
				if asJSON {
					err = WriteJSON(cmd.OutOrStdout(), r)
				} else {
					err = writeReport(cmd.OutOrStdout(), r)
				}
				if err == nil && len(r.Damage) > 0 {
					err = node.Exit(node.ExitFailure, fmt.Errorf("store directory %s is damaged: %s", r.StoreDir, count(uint64(len(r.Damage)), "finding")))
				}
				return err
			})
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

func writeReport(out io.Writer, r *storagetool.Report) error {
	for _, d := range r.Damage {
		where := d.File
		if d.Offset != nil {
			where += fmt.Sprintf(", offset %d", *d.Offset)
		}
		if d.Stream != "" {
			where += ", stream " + d.Stream
		}
		if d.Seq != 0 {
			where += fmt.Sprintf(", message %d", d.Seq)
		}
		if _, err := fmt.Fprintf(out, "damaged: %s: %s\n  remedy: %s\n", where, d.Problem, d.Remedy); err != nil {
			return err
		}
	}
	for _, n := range r.Notes {
		if _, err := fmt.Fprintf(out, "note: %s\n", n); err != nil {
			return err
		}
	}
	verdict := "intact"
	if len(r.Damage) > 0 {
		verdict = "damaged"
	}
	_, err := fmt.Fprintf(out, "%s: %s in %s of the log, %s in %s, %d values of meta.db\n", verdict,
		count(r.Records, "record"), count(uint64(r.Segments), "segment"),
		count(r.Messages, "message"), count(uint64(r.Streams), "stream"), r.MetaValues)
	return err
}

func storageDump(f *Flags) *cobra.Command {
	var o struct {
		from              uint64
		group             string
		limit             int
		positions, asJSON bool
	}
	c := &cobra.Command{
		Use:   "dump",
		Short: "Print the records of the log",
		Long: `Print the records of the log in order: LSN, group and stream, command, size in
bytes, and key fields. The log holds all records that are not checkpointed yet, and
some that are. Between the records appear the segments' summaries: the LSN below
which all records were durable, and the last sequence of each group.

With --positions, print these positions of the log and of each stream instead:

  written   the last record in the log's files
  durable   the last record known to be synced; later ones may be synced too
  applied   the last record in the stream's file, as of its last checkpoint
  floor     the highest applied LSN so far; a file below it is an older copy
  to apply  the number of records that the next start replays

Records that were only in a process's memory are not shown. A dash means that the
log has no record, as after a clean stop, which checkpoints everything.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.limit < 0 {
				return node.Exit(node.ExitUsage, fmt.Errorf("--limit %d: accepted: 0 for no limit, or the number of records", o.limit))
			}
			if o.asJSON && !o.positions {
				return node.Exit(node.ExitUsage, errors.New("--json: records are printed as text; accepted: --positions --json"))
			}
			return f.withStore(cmd, func(s *storagetool.Store) error {
				group, err := groupOf(s, o.group)
				if err != nil {
					return err
				}
				if o.positions {
					p, err := s.Positions()
					if err != nil {
						return err
					}
					if o.asJSON {
						return WriteJSON(cmd.OutOrStdout(), p)
					}
					return writePositions(cmd.OutOrStdout(), p, group)
				}
				opts := storagetool.DumpOptions{From: storage.LSN(o.from), Limit: o.limit, Group: group}
				some := false
				err = s.Dump(opts, func(l storagetool.Line) error {
					some = true
					if l.Group == 0 {
						_, err := fmt.Fprintf(cmd.OutOrStdout(), "%d %s %s\n", l.LSN, l.Kind, escape.Line(l.Fields))
						return err
					}
					stream := l.Stream
					if stream == "" {
						stream = "(unknown)"
					}
					_, err := fmt.Fprintf(cmd.OutOrStdout(), "%d group %d %s %s %d %s\n", l.LSN, l.Group, stream, l.Kind, l.Size, escape.Line(l.Fields))
					return err
				})
				if err == nil && group != 0 && !some {
					_, err = fmt.Fprintf(cmd.ErrOrStderr(), "nothing of group %d is in the log%s\n", group, after(o.from))
				}
				return err
			})
		},
	}
	c.Flags().Uint64Var(&o.from, "from", 0, "first `LSN`")
	c.Flags().IntVar(&o.limit, "limit", 0, "print at most `n` records")
	c.Flags().StringVar(&o.group, "group", "", "only the records of a `group`: a stream's name, or a number as stat shows it; group 1 records the creation and deletion of streams")
	addAccountFlag(c, "group", &o.group)
	c.Flags().BoolVar(&o.positions, "positions", false, "print the positions of the log and of each stream instead")
	c.Flags().BoolVar(&o.asJSON, "json", false, "print JSON, with --positions")
	return c
}

// groupOf resolves --group, which is a number or a stream's name. It returns 0 if the flag is
// empty.
func groupOf(s *storagetool.Store, name string) (storage.GroupID, error) {
	if name == "" {
		return 0, nil
	}
	if n, err := strconv.ParseUint(name, 10, 64); err == nil && n > 0 {
		return storage.GroupID(n), nil
	}
	g, err := s.Group(name)
	if err != nil {
		return 0, fmt.Errorf("--group %s: %w; accepted: a stream's name, or a number as `%s storage stat` shows it", name, err, s.Program)
	}
	return g, nil
}

// after returns the words that name the starting LSN in a message to the user. It returns "" for
// the start of the log.
func after(from uint64) string {
	if from == 0 {
		return ""
	}
	return fmt.Sprintf(" from LSN %d on", from)
}

// lsn formats an LSN. 0 means that there is no record, and is shown as a dash.
func lsn(n storage.LSN) string {
	if n == 0 {
		return "-"
	}
	return strconv.FormatUint(uint64(n), 10)
}

// logEnds maps each value of storagetool.Positions.End to its explanation for the user.
var logEnds = map[string]string{
	"clean": "the mark of a clean stop",
	"open":  "no mark of a stop, as after a crash",
	"torn":  "an incomplete batch, which was never acknowledged",
}

func writePositions(out io.Writer, p *storagetool.Positions, group storage.GroupID) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "log\tfrom LSN %s\twritten %s\tdurable %s\tends with %s\n", lsn(p.Oldest), lsn(p.Written), lsn(p.Durable), logEnds[p.End])
	some := false
	for i := range p.Groups {
		g := &p.Groups[i]
		if group != 0 && g.Group != group {
			continue
		}
		some = true
		name := g.Stream
		if name == "" {
			name = "(unknown)"
		}
		floor := fmt.Sprintf("floor %d", g.Floor)
		if g.Group == storage.MetaGroup {
			floor = ""
		}
		fmt.Fprintf(w, "group %d %s\t%s to apply\twritten %s\tdurable %s\tapplied %d\t%s\n",
			g.Group, name, count(g.Pending, "record"), lsn(g.Written), lsn(g.Durable), g.Applied, floor)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	if !some && group != 0 {
		if _, err := fmt.Fprintf(out, "nothing of group %d is in the log, and no stream has it\n", group); err != nil {
			return err
		}
	}
	for _, d := range p.Damage {
		if _, err := fmt.Fprintf(out, "damage: %s\n", d); err != nil {
			return err
		}
	}
	return nil
}

// addAccountFlag adds --account, which qualifies the stream named by another flag. Without it, the
// stream belongs to the global account.
func addAccountFlag(c *cobra.Command, flag string, name *string) {
	account := c.Flags().String("account", "", "the stream's `account` (default: the global account)")
	c.PreRunE = func(*cobra.Command, []string) error {
		if *account == "" {
			return nil
		}
		if *name == "" {
			return node.Exit(node.ExitUsage, fmt.Errorf("--account needs --%s: add that", flag))
		}
		if *account == broker.GlobalAccount {
			return nil // streams of the global account have no prefix
		}
		*name = *account + "/" + *name
		return nil
	}
}
