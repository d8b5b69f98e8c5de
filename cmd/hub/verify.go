package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"petiole/hub/cluster"
	"petiole/internal/access/accounts"
	"petiole/internal/app"
	"petiole/internal/cli"
	"petiole/internal/input"
	"petiole/internal/ops/admin"
)

const doVerify = "verify"

type verifyRequest struct {
	streamFilter
	Wait time.Duration `json:"wait_ns"`
}

// verdict is the result of comparing a group's replicas.
type verdict string

const (
	equal     verdict = "equal"
	unproven  verdict = "unproven"  // a replica is missing or behind
	busy      verdict = "busy"      // all replicas are current, but were read at different log indexes
	different verdict = "different" // replicas differ at the same log index, or one has diverged
)

// comparison is what `hub verify` reports about one stream. An empty Stream means the meta group.
type comparison struct {
	Account  string   `json:"account,omitempty"`
	Stream   string   `json:"stream,omitempty"`
	Verdict  verdict  `json:"verdict"`
	Problem  string   `json:"problem,omitempty"`
	Replicas []digest `json:"replicas"`
}

type digest struct {
	Node  string `json:"node"`
	Index uint64 `json:"index"`
	Sum   string `json:"digest"`
}

func verifyCommand(f *cli.Flags) *cobra.Command {
	var req verifyRequest
	var asJSON bool
	c := &cobra.Command{
		Use:   "verify [STREAM]",
		Short: "Compare the replicas of all streams, or of one",
		Long: `Compare the replicas in a running cluster. Each node reads its copy and computes a digest
of messages, configuration, consumers and the edges' positions. A stream that keeps
changing is read at an agreed log index, which takes about a second.

The exit code is 0 if all replicas are present, current and equal; 1 if a replica is missing
or behind, or a stream changed too fast ("busy"); 2 if replicas differ.
"hub storage verify" checks the files of a stopped node.`,
		Args: optionalArg(&req.Stream, "stream"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			var list []comparison
			err := askCluster(cmd, f, doVerify, req, &list)
			switch {
			case err != nil:
			case asJSON:
				err = cli.WriteJSON(cmd.OutOrStdout(), list)
			default:
				err = writeComparisons(cmd.OutOrStdout(), list)
			}
			return cmp.Or(err, worstVerdict(list))
		},
	}
	req.flag(c)
	req.Wait = 5 * time.Second
	c.Flags().Var((*input.DurationFlag)(&req.Wait), "wait", "how long to wait for missing replicas, and to try busy streams again")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

func writeComparisons(out io.Writer, list []comparison) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "STREAM\tVERDICT\tREPLICAS")
	for _, c := range list {
		var nodes, details []string
		for _, d := range c.Replicas {
			nodes = append(nodes, d.Node)
			details = append(details, fmt.Sprintf("%s: %.16s at index %d", d.Node, d.Sum, d.Index))
		}
		text := strings.Join(append([]string{c.Problem}, details...), "\n\t\t")
		if c.Verdict == equal {
			text = cmp.Or(strings.Join(nodes, ", "), "not replicated")
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", (&admin.Group{Account: c.Account, Name: c.Stream}).Label(), c.Verdict, text)
	}
	return w.Flush()
}

// worstVerdict returns an error with the exit code, unless all replicas are equal.
func worstVerdict(list []comparison) (err error) {
	for _, c := range list {
		switch c.Verdict {
		case equal:
		case different:
			return app.Exit(app.ExitNotWell, errors.New("replicas differ: if one has diverged, `hub status` says what to do. "+
				"Otherwise copy the nodes' stores for a bug report, then `hub drain` the odd node and start it with an empty store"))
		case busy:
			err = cmp.Or(err, errors.New("busy streams were not compared, which is no sign of damage: raise --wait, or pause their publishers and consumers"))
		default:
			err = errors.New("some replicas are missing or behind: `hub status` says what to do")
		}
	}
	return err
}

// verify compares the replicas of the selected streams. A comparison with the verdict "unproven" or
// "busy" is repeated until req.Wait has passed.
func (m *member) verify(ctx context.Context, req verifyRequest) ([]comparison, error) {
	deadline := time.Now().Add(req.Wait)
	settled := make(map[streamFilter]comparison)
	for {
		// Update this node's list of streams first. A node that has just started may not know all
		// of them yet.
		stale := m.sync(ctx)
		groups, err := req.of(m.survey(ctx))
		if err != nil && (stale == nil || time.Now().After(deadline)) {
			return nil, cmp.Or(stale, err)
		}
		var list []comparison
		again := err != nil
		for _, g := range groups {
			key := streamFilter{g.Account, g.Name}
			c, ok := settled[key]
			if !ok {
				c = m.compare(ctx, &g)
			}
			if stale != nil && g.Name == "" && c.Verdict == equal {
				c.Verdict, c.Problem = unproven, stale.Error()
			}
			if list = append(list, c); c.Verdict == unproven || c.Verdict == busy {
				again = true
			} else {
				settled[key] = c
			}
		}
		if !again || err == nil && time.Now().After(deadline) {
			return list, nil
		}
		if err := pause(ctx); err != nil {
			return nil, err
		}
	}
}

// compare compares the digests of a group's replicas. If they were taken at different log indexes,
// it takes them again at one agreed index.
func (m *member) compare(ctx context.Context, g *admin.Group) comparison {
	c := comparison{Account: g.Account, Stream: g.Name, Replicas: []digest{}}
	account := g.Account
	if g.Name != "" {
		account = cmp.Or(account, accounts.Global)
	}
	digests, err := m.node.Cluster.Digests(ctx, account, g.Name)
	if v, _ := judge(g, digests); v == busy && err == nil {
		if aligned, err := m.node.Cluster.AlignedDigests(ctx, account, g.Name); err == nil { // on error, keep the verdict "busy"
			digests = aligned
		}
	}
	for _, d := range digests {
		c.Replicas = append(c.Replicas, digest{d.Node, d.Index, fmt.Sprintf("%x", d.Sum)})
	}
	if c.Verdict, c.Problem = judge(g, digests); err != nil && c.Verdict != different {
		c.Verdict, c.Problem = unproven, strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	return c
}

// judge compares the digests of a group's replicas, and says why they are not equal.
func judge(g *admin.Group, digests []cluster.Digest) (verdict, string) {
	for i, a := range digests {
		for _, b := range digests[:i] {
			if a.Index == b.Index && a.Sum != b.Sum {
				return different, fmt.Sprintf("nodes %s and %s differ at index %d", b.Node, a.Node, a.Index)
			}
		}
	}
	for _, r := range g.Replicas {
		if r.State == admin.ReplicaDiverged {
			return different, fmt.Sprintf("the replica on node %s has diverged: it has committed entries that the leader lacks", r.Node)
		}
	}
	switch {
	case g.Leader == "":
		return unproven, "there is no leader"
	case len(g.Replicas) < g.Wanted:
		return unproven, fmt.Sprintf("there are %d of %d replicas", len(g.Replicas), g.Wanted)
	}
	for _, r := range g.Replicas {
		switch {
		case r.State != admin.ReplicaCurrent:
			return unproven, fmt.Sprintf("the replica on node %s is %s", r.Node, r.State)
		case r.Learner:
			return unproven, fmt.Sprintf("the replica on node %s does not vote yet", r.Node)
		case len(g.Replicas) == 1: // a single replica has no other replica to be compared with
		case !slices.ContainsFunc(digests, func(d cluster.Digest) bool { return d.Node == r.Node }):
			return unproven, fmt.Sprintf("node %s has sent no digest", r.Node)
		}
	}
	if slices.ContainsFunc(digests, func(d cluster.Digest) bool { return d.Sum != digests[0].Sum }) {
		return busy, "the stream changed during the comparison, so the nodes read it at different indexes"
	}
	return equal, ""
}
