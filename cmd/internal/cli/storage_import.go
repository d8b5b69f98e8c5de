package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/base/escape"
	"petiole/internal/config"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/node"
	"petiole/node/ops/storagetool"
	"petiole/storage"
)

func storageImport(f *Flags) *cobra.Command {
	var from string
	var asJSON, skipInvalid bool
	c := &cobra.Command{
		Use:   "import --from-nats DIR",
		Short: "Copy the streams of a stopped nats-server into an empty store",
		Long: `Copy the streams, consumers, buckets and objects of all accounts from the store of
a stopped nats-server 2.10 to 2.15. DIR is only read. The new store must have no
streams, and must not belong to a cluster. It is verified and compared with DIR
before it is put in place, so a failed import leaves nothing behind.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if from == "" {
				return node.Exit(node.ExitUsage, fmt.Errorf("%s needs --from-nats with the store_dir of nats-server", cmd.CommandPath()))
			}
			cfg, err := f.Load(cmd)
			if err != nil {
				return err
			}
			if cfg.Cluster != nil {
				return node.Exit(node.ExitConfig, errors.New("a node of a cluster cannot import a store: import and start without the `cluster` block, and add it afterwards; or use `nats stream restore`"))
			}
			dir, err := node.StoreDir(f.kind(), cfg)
			if err != nil {
				return node.Exit(node.ExitConfig, err)
			}
			printLeftovers(cmd, storagetool.Leftovers(dir))
			ctx, stop := untilInterrupted(cmd)
			defer stop()
			line := showProgress(cmd)
			r, err := storagetool.ImportNATS(ctx, from, dir, storagetool.ImportOptions{
				Domain: cfg.JetStream.Domain, SkipInvalid: skipInvalid,
				Progress: importProgress(cmd.ErrOrStderr()),
				Verifying: func() storagetool.Progress {
					fmt.Fprintln(cmd.ErrOrStderr(), "verifying the new store")
					return line.show
				},
			})
			line.clear()
			if invalid, ok := errors.AsType[*storagetool.InvalidError](err); ok {
				for _, entry := range invalid.Entries {
					fmt.Fprintln(cmd.ErrOrStderr(), "invalid:", escape.Line(entry))
				}
			}
			switch {
			case errors.Is(err, storagetool.ErrNotImported):
				return node.Exit(node.ExitFailure, errors.New(escape.Line(err.Error()))) // the text has names from foreign files
			case errors.Is(err, storage.ErrLocked):
				return node.Exit(node.ExitCannotStore, fmt.Errorf("store directory %s is %w: stop it first", dir, storage.ErrLocked))
			case err != nil:
				return storageError(err)
			}
			r.Notes = append(r.Notes, unservedAccounts(cfg, r.Streams)...)
			if asJSON {
				return WriteJSON(cmd.OutOrStdout(), r)
			}
			return writeImported(cmd.OutOrStdout(), r)
		},
	}
	c.Flags().StringVar(&from, "from-nats", "", "the store `directory` of nats-server")
	c.Flags().BoolVar(&skipInvalid, "skip-invalid", false, "leave out the messages and consumers that cannot be imported, and name them")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// importProgress prints a line for each stream, and another every two seconds.
func importProgress(out io.Writer) func(storagetool.ImportProgress) {
	var printed time.Time
	return func(p storagetool.ImportProgress) {
		if p.Messages > 0 && time.Since(printed) < 2*time.Second {
			return
		}
		printed = time.Now()
		line := fmt.Sprintf("stream %d of %d, %s", p.Number, p.Streams, accounts.StreamID{Account: p.Account, Name: p.Stream})
		if p.Messages > 0 {
			line += ": " + count(p.Messages, "message")
			if p.Messages <= p.Expected {
				line += fmt.Sprintf(" of %d", p.Expected)
			}
		}
		fmt.Fprintln(out, escape.Line(line))
	}
}

// unservedAccounts returns a note for each account that has streams, but no JetStream in cfg.
func unservedAccounts(cfg *config.Config, streams []storagetool.Imported) (notes []string) {
	for _, s := range streams {
		undeclared := cfg.Operator == nil && len(cfg.Accounts) == 0 && s.Account != broker.GlobalAccount
		if undeclared || lacksJetStream(cfg, s.Account) {
			notes = append(notes, fmt.Sprintf("account %s has no JetStream in the configuration: its streams are not served until it has", s.Account))
		}
	}
	return slices.Compact(notes)
}

func writeImported(out io.Writer, r *storagetool.ImportReport) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "ACCOUNT\tSTREAM\tMESSAGES\tLAST SEQUENCE\tCONSUMERS")
	var messages, consumers uint64
	for _, s := range r.Streams {
		fmt.Fprintf(w, "%s\t%s\t%d of %d\t%d\t%d of %d\n", escape.Line(s.Account), escape.Line(s.Stream),
			s.Stored.Messages, s.Found.Messages, s.Stored.Last, s.Stored.Consumers, s.Found.Consumers)
		messages, consumers = messages+s.Stored.Messages, consumers+uint64(s.Stored.Consumers)
	}
	p := &printer{out: out, err: w.Flush()}
	for _, entry := range r.Skipped {
		p.line("skipped: %s", escape.Line(entry))
	}
	for _, n := range r.Notes {
		p.line("note: %s", escape.Line(n))
	}
	p.line("%s: imported %s with %s and %s", r.StoreDir, count(uint64(len(r.Streams)), "stream"), count(messages, "message"), count(consumers, "consumer"))
	return p.err
}
