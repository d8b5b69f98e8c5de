package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"petiole/internal/config"
	"petiole/internal/nats/broker"
	"petiole/node"
	"petiole/node/ops/storagetool"
)

func storageMove(f *Flags) *cobra.Command {
	var stream string
	c := &cobra.Command{
		Use:   "move FROM TO",
		Short: "Move the streams of one account to another",
		Long: `Move the streams of one account to another, with their messages and consumers.
The streams of users without an account are in '$G' (keep the quotes, or the shell
expands it). Either all streams are moved or none. The move fails if the other account
has a stream with the same name or with overlapping subjects. The program must have
been stopped cleanly.`,
		Args: exactArgs(2, "two accounts: the source and the destination"),
		RunE: func(cmd *cobra.Command, args []string) error {
			from, to := args[0], args[1]
			for _, name := range args {
				if name == "" || strings.ContainsAny(name, " \t\r\n") {
					return node.Exit(node.ExitUsage, fmt.Errorf("%q is not an account; accepted: names without blanks, such as '$G'", name))
				}
			}
			if from == to {
				return node.Exit(node.ExitUsage, fmt.Errorf("the source %s and the destination %s are the same account", from, to))
			}
			return f.withStore(cmd, func(s *storagetool.Store) error {
				names, err := s.Move(from, to, stream)
				if err != nil {
					return err
				}
				p := &printer{out: cmd.OutOrStdout()}
				for _, name := range names {
					p.line("stream %s now belongs to account %s", name, to)
				}
				if cfg, err := f.Load(cmd); err == nil && p.err == nil && lacksJetStream(cfg, to) {
					fmt.Fprintf(cmd.ErrOrStderr(), "note: account %s has no JetStream in the configuration: its streams are not served until it has\n", to)
				}
				return p.err
			})
		},
	}
	c.Flags().StringVar(&stream, "stream", "", "only this `stream`")
	return c
}

// lacksJetStream reports whether cfg gives the account no JetStream, so that its streams are not
// served.
func lacksJetStream(cfg *config.Config, account string) bool {
	return account != broker.GlobalAccount && len(cfg.Accounts) > 0 &&
		!slices.ContainsFunc(cfg.Accounts, func(a config.Account) bool { return a.Name == account && a.JetStream != nil })
}
