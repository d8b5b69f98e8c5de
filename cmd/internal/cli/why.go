package cli

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"petiole/internal/config"
	"petiole/internal/config/input"
	"petiole/internal/nats/topic"
	"petiole/node"
	"petiole/node/ops/admin"
)

// whyCommand returns the command that explains where a message goes.
func whyCommand(f *Flags) *cobra.Command {
	var (
		q      admin.WhyRequest
		asJSON bool
	)
	use, most := "why SUBJECT", 1
	long := `It follows a message that a client publishes here, and one that comes from the hub.
Name the subject as the edge sees it, without the prefix.`
	if f.kind() == config.Hub {
		use, most = "why SUBJECT [EDGE]", 2
		long = `It follows a message that a client publishes here. With EDGE it also follows one that
comes from that edge. Name the subject as the hub sees it, with the prefix.`
	}
	c := &cobra.Command{
		Use:   use,
		Short: "Show where a message on a subject goes, and what stops it",
		Long: "Show where a message goes, and which entry, import, domain, right or link state stops it. No message is sent.\n\n" + long +
			"\nFor an MQTT topic, write 'topic Hall 1/door'.",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || len(args) > most {
				return node.Exit(node.ExitUsage, fmt.Errorf("name one subject: %s %s", cmd.Root().Name(), use))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Subject = args[0]
			if len(args) > 1 {
				q.Edge = args[1]
			}
			name, isTopic := input.CutTopic(q.Subject)
			if isTopic && !topic.ValidName([]byte(name)) {
				return node.Exit(node.ExitUsage, fmt.Errorf("%q is not the topic of a message: name one without + and #, such as 'topic plant/door'", name))
			} else if isTopic {
				q.Subject = string(topic.AppendSubject(nil, name))
			}
			var paths []admin.Path
			if err := f.Do(cmd, admin.WhyCommand, q, &paths); err != nil {
				return err
			}
			if !isTopic && strings.Contains(q.Subject, "/") && topic.ValidName([]byte(q.Subject)) {
				fmt.Fprintf(cmd.ErrOrStderr(), "%s: %q is read as a NATS subject; for the MQTT topic, ask about %q\n", f.kind(), q.Subject, topic.AppendSubject(nil, q.Subject))
			}
			if asJSON {
				return WriteJSON(cmd.OutOrStdout(), paths)
			}
			return writePaths(cmd.OutOrStdout(), paths)
		},
	}
	c.Flags().StringVar(&q.Account, "account", "", "the `account` of the publisher (default: that of the link, else $G)")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// maxSteps is the maximum number of destinations that the text output lists for one path of a
// message.
const maxSteps = 25

func writePaths(out io.Writer, paths []admin.Path) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, p := range paths {
		fmt.Fprintln(w, p.From)
		if len(p.Steps) == 0 {
			fmt.Fprintln(w, "  no subscriber or stream takes it")
		}
		for _, s := range p.Steps[:min(len(p.Steps), maxSteps)] {
			verdict := "no"
			if s.Reached {
				verdict = "yes"
			}
			fmt.Fprintf(w, "  %s\t%s\t%s\n", verdict, s.To, s.Detail)
		}
		if more := len(p.Steps) - maxSteps; more > 0 {
			fmt.Fprintf(w, "  and %d more, which --json lists\n", more)
		}
	}
	return w.Flush()
}
