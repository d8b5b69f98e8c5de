package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/nodes"
	"petiole/node"
)

func recoverCommand(f *cli.Flags) *cobra.Command {
	var req nodes.RecoverRequest
	var take, discard bool
	c := &cobra.Command{
		Use:   "recover [STREAM]",
		Short: "Continue from this node's replicas after the majority is permanently lost",
		Long: `Continue from the replicas of the running node after their majority is permanently lost.
This applies to the cluster's metadata and to every stream without a majority, or only to
STREAM. Each continues from this node's copy alone, and regains replicas when nodes join.
A damaged copy gets the messages that it cannot read from the connected nodes.

Acknowledged messages that only the missing nodes have are lost, even if those nodes return.
If they can be started, start them instead. They must not be running behind a network
fault, or there will be two clusters. Without --force the command only shows its plan.

With --take, STREAM continues in this cluster although its move between clusters is not
complete. The other cluster must be off for good, and not merely cut off. With --discard,
this cluster removes the copies that it has kept of a stream of another cluster.`,
		Args: optionalArg(&req.Stream, "stream"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if take || discard {
				return recoverMove(cmd, f, nodes.RecoverMoveRequest{RecoverRequest: req, Discard: discard})
			}
			var list []nodes.Recovery
			if err := askCluster(cmd, f, nodes.RecoverCommand, req, &list); err != nil {
				return err
			}
			return writeRecoveries(cmd.OutOrStdout(), list, req.Force)
		},
	}
	accountFlag(c, &req.StreamFilter)
	c.Flags().BoolVar(&req.Force, "force", false, "recover, and give up what only the missing nodes have")
	c.Flags().BoolVar(&take, "take", false, "continue a moving STREAM in this cluster")
	c.Flags().BoolVar(&discard, "discard", false, "remove this cluster's copies of a STREAM that another cluster has")
	c.MarkFlagsMutuallyExclusive("take", "discard")
	return c
}

func recoverMove(cmd *cobra.Command, f *cli.Flags, req nodes.RecoverMoveRequest) error {
	if req.Stream == "" {
		return node.Exit(node.ExitUsage, errors.New("--take and --discard need the name of a stream"))
	}
	var effect string
	if err := askCluster(cmd, f, nodes.RecoverMoveCommand, req, &effect); err != nil {
		return err
	}
	if !req.Force {
		fmt.Fprintln(cmd.OutOrStdout(), "plan for", effect)
		return errors.New("nothing is changed; read `hub recover --help`, and repeat with --force")
	}
	fmt.Fprintln(cmd.OutOrStdout(), effect)
	return nil
}

// writeRecoveries prints the outcome. It returns nil if no group is left without a majority.
func writeRecoveries(out io.Writer, list []nodes.Recovery, force bool) (err error) {
	if len(list) == 0 {
		fmt.Fprintln(out, "nothing to recover: no majority is missing")
	}
	for _, r := range list {
		switch {
		case r.Problem != "":
			fmt.Fprintf(out, "%s: not recovered: %s\n", r.Label, r.Problem)
			err = cmp.Or(err, errors.New("not everything is recovered"))
		case r.LostMsgs > 0:
			fmt.Fprintf(out, "%s: continues from this node's replica; damaged messages lost: %d. The nodes' logs name them, and the files that are kept\n", r.Label, r.LostMsgs)
		case force:
			fmt.Fprintf(out, "%s: continues from this node's replica\n", r.Label)
		default:
			at := "" // stays empty for a replica that the cluster does not list, because its log index is unknown
			if r.Index > 0 {
				at = fmt.Sprint(", at index ", r.Index)
			}
			fmt.Fprintf(out, "%s: would continue from this node's replica%s\n", r.Label, at)
			if r.Damaged {
				fmt.Fprintf(out, "%s: this replica is damaged; messages that no connected node can supply would be lost\n", r.Label)
			}
			err = errors.New("nothing is changed; if the missing nodes are gone for good, repeat with --force, which gives up the messages that only they have")
		}
	}
	return err
}
