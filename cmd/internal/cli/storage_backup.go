package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"petiole/internal/base/escape"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/node/ops/storagetool"
	"petiole/storage"
)

func storageBackup(f *Flags) *cobra.Command {
	var o storagetool.BackupOptions
	c := &cobra.Command{
		Use:   "backup TO",
		Short: "Copy the store into a file, or a directory",
		Long: `Copy the store into a new file (tar, compressed by zstd), or with --directory
into a new directory. If TO is -, the file goes to standard output. The copy has a
manifest with the SHA-256 of every file. TO appears only when it is complete and on disk.

The program may be running. The backup then has everything that was acknowledged
before it began. The store of a stopped program is verified first.

A backup holds the device key: protect it as you protect the store.`,
		Args: exactArgs(1, "the name of a file that does not exist yet"),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, to, report := cmd.Context(), args[0], io.Writer(output{cmd.OutOrStdout()})
			if to == "-" {
				if err := checkStandardOutput(cmd, o); err != nil {
					return node.Exit(node.ExitUsage, err)
				}
				if file, ok := cmd.OutOrStdout().(*os.File); ok {
					o.OutputFile, _ = file.Stat() // the first write reports an unusable output
				}
				to, o.Output, report = "standard output", report, cmd.ErrOrStderr()
			} else {
				// Only a file needs cleaning up. A caught signal would not end a write to a full pipe.
				var stop context.CancelFunc
				ctx, stop = untilInterrupted(cmd)
				defer stop()
				printLeftovers(cmd, storagetool.Leftovers(to))
			}
			line := showProgress(cmd)
			o.Progress = line.show
			m, err := f.backup(ctx, cmd, to, o)
			line.clear()
			if err != nil {
				return err
			}
			if len(m.Behind) > 0 {
				_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s. `%s status` says why; back up again when the cluster is well\n", behindText(m), node.CommandName(f.kind())) // the backup is complete anyway
			}
			if m.Running {
				f.warnOfStreamsElsewhere(cmd)
			}
			_, err = fmt.Fprintf(report, "%s: %s, %s\n", to, count(uint64(len(m.Files)), "file"), size(m.Bytes()))
			return err
		},
	}
	c.Flags().BoolVar(&o.Directory, "directory", false, "make TO a directory with the files as they are")
	c.Flags().BoolVar(&o.Damaged, "damaged", false, "copy a damaged store too, as it is")
	return c
}

// behindText says which streams of a backup may be behind.
func behindText(m *storagetool.Manifest) string {
	return "the node did not catch up with its cluster, so the backup may lack the newest changes of " + escape.Line(strings.Join(m.Behind, ", "))
}

// warnOfStreamsElsewhere names the streams of a cluster that a backup of the running node lacks.
func (f *Flags) warnOfStreamsElsewhere(cmd *cobra.Command) {
	st, err := f.Ask(cmd)
	if err != nil || st.Replication == nil {
		return // the backup is complete anyway
	}
	if text := elsewhereText(st.ServerName, st.Replication.Streams); text != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s\n", text)
	}
}

// elsewhereText names the first streams of which the node has no replica. It returns "" if there
// are none.
func elsewhereText(node string, streams []admin.Group) string {
	const most = 10
	var names []string
	for i := range streams {
		if g := &streams[i]; !slices.ContainsFunc(g.Replicas, func(r admin.Replica) bool { return r.Node == node }) {
			names = append(names, g.Label())
		}
	}
	if len(names) == 0 {
		return ""
	}
	total := count(uint64(len(names)), "stream")
	if len(names) > most {
		names = append(names[:most], "...")
	}
	return fmt.Sprintf("the backup lacks %s of other nodes (%s): back up each node", total, strings.Join(names, ", "))
}

// checkStandardOutput returns an error if the backup cannot go to standard output.
func checkStandardOutput(cmd *cobra.Command, o storagetool.BackupOptions) error {
	if o.Directory {
		return errors.New("a directory cannot go to standard output: name it, or leave out --directory")
	}
	file, ok := cmd.OutOrStdout().(*os.File)
	if !ok {
		return nil
	}
	fi, err := file.Stat()
	if err != nil || fi.Mode()&fs.ModeCharDevice == 0 {
		return nil //nolint:nilerr // the first write reports an unusable output
	}
	if null, err := os.Stat(os.DevNull); err == nil && os.SameFile(fi, null) {
		return nil
	}
	return errors.New("standard output is a terminal: redirect it, or name a file")
}

// backup backs up the store that the flags identify, whether its program runs or not.
func (f *Flags) backup(ctx context.Context, cmd *cobra.Command, to string, o storagetool.BackupOptions) (*storagetool.Manifest, error) {
	// Ask the program first. It may run with a configuration that has been edited since, and with
	// --socket its store may be unknown.
	m, asked := f.backupRunning(ctx, cmd, to, o)
	if !errors.Is(asked, errNoProgram) {
		return m, asked
	}
	if f.program.Backup != nil {
		m, err := f.program.Backup(ctx, to, o)
		return m, storageError(err)
	}
	err := f.withStore(cmd, func(s *storagetool.Store) (err error) {
		o.Program, o.Owner, s.Progress = node.Version, f.kind().String(), o.Progress
		if m, err = s.Backup(ctx, to, o); errors.Is(err, storagetool.ErrDamaged) {
			err = fmt.Errorf("%w; or copy it as it is with --damaged", err)
		}
		return err
	})
	if errors.Is(err, storage.ErrLocked) {
		dir, _ := f.storeDir(cmd) // withStore has found it
		err = node.Exit(node.ExitCannotStore, fmt.Errorf("store directory %s is %w, and %w; name its socket with --socket, or stop it", dir, storage.ErrLocked, asked))
	}
	return m, err
}

var errNoProgram = errors.New("that process does not answer")

// backupRunning backs up the store of the running program that the flags identify. Its error wraps
// errNoProgram if it cannot connect.
func (f *Flags) backupRunning(ctx context.Context, cmd *cobra.Command, to string, o storagetool.BackupOptions) (m *storagetool.Manifest, err error) {
	path, err := f.SocketPath(cmd)
	if err != nil {
		return nil, errNoProgram
	}
	connected := false
	err = admin.Socket{Path: path}.ReadImage(ctx, o.Damaged, func(image io.Reader) (err error) {
		connected = true
		m, err = storagetool.BackupRunning(ctx, image, to, o)
		return err
	})
	var refusal *admin.CommandError
	var dial *net.OpError
	switch {
	case errors.As(err, &refusal):
		escape.All(refusal)
		return nil, node.Exit(refusal.Exit, fmt.Errorf("back up to %s: %w", to, refusal))
	case errors.Is(err, admin.ErrBrokenOff):
		return nil, node.Exit(node.ExitUnavailable, err)
	case connected || ctx.Err() != nil:
		return m, storageError(err)
	case errors.Is(err, admin.ErrNotRunning) && f.Socket == "":
		return nil, fmt.Errorf("%w on %s", errNoProgram, node.FullPath(path))
	case errors.As(err, &dial) && dial.Op == "dial" && f.Socket == "": // a stopped store may have a socket that this user cannot open
		return nil, fmt.Errorf("%w (%v)", errNoProgram, dial)
	}
	return nil, node.Exit(node.ExitUnavailable, f.explainNoAnswer(path, err))
}
