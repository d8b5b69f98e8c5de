package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/hub/cluster"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/node/ops/admin"
)

// VerifyRequest compares the replicas of the selected streams.
type VerifyRequest struct {
	StreamFilter
	Wait time.Duration `json:"wait_ns"`
}

// Verdict is the result of comparing a group's replicas.
type Verdict string

// The verdicts.
const (
	Equal     Verdict = "equal"
	Unproven  Verdict = "unproven"  // a replica is missing or behind
	Busy      Verdict = "busy"      // all replicas are current, but were read at different log indexes
	Different Verdict = "different" // replicas differ at the same log index, or one has diverged
)

// Comparison is what `hub verify` reports about one stream. An empty Stream means the meta group.
type Comparison struct {
	Account  string   `json:"account,omitempty"`
	Stream   string   `json:"stream,omitempty"`
	Verdict  Verdict  `json:"verdict"`
	Problem  string   `json:"problem,omitempty"`
	Replicas []Digest `json:"replicas"`
}

// Digest is the checksum of one replica at a log index.
type Digest struct {
	Node  string `json:"node"`
	Index uint64 `json:"index"`
	Sum   string `json:"digest"`
}

// WorstVerdict returns an error with the exit code, unless all replicas are equal.
func WorstVerdict(list []Comparison) (err error) {
	for _, c := range list {
		switch c.Verdict {
		case Equal:
		case Different:
			return node.Exit(node.ExitNotWell, errors.New("replicas differ: if one has diverged, `hub status` says what to do. "+
				"Otherwise copy the nodes' stores for a bug report, then `hub drain` the odd node and start it with an empty store"))
		case Busy:
			err = cmp.Or(err, errors.New("busy streams were not compared, which is no sign of damage: raise --wait, or pause their publishers and consumers"))
		default:
			err = errors.New("some replicas are missing or behind: `hub status` says what to do")
		}
	}
	return err
}

// verify compares the replicas of the selected streams. A comparison with the verdict "unproven" or
// "busy" is repeated until req.Wait has passed.
func (f Feature) verify(ctx context.Context, req VerifyRequest) ([]Comparison, error) {
	deadline := time.Now().Add(req.Wait)
	settled := make(map[StreamFilter]Comparison)
	for {
		// Update this node's list of streams first. A node that has just started may not know all
		// of them yet.
		stale := f.sync(ctx)
		groups, err := req.of(f.survey(ctx))
		if err != nil && (stale == nil || time.Now().After(deadline)) {
			return nil, cmp.Or(stale, err)
		}
		var list []Comparison
		again := err != nil
		for _, g := range groups {
			key := StreamFilter{g.Account, g.Name}
			c, ok := settled[key]
			if !ok {
				c = f.compare(ctx, &g)
			}
			if stale != nil && g.Name == "" && c.Verdict == Equal {
				c.Verdict, c.Problem = Unproven, stale.Error()
			}
			list = append(list, c)
			if c.Verdict == Unproven || c.Verdict == Busy {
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
func (f Feature) compare(ctx context.Context, g *admin.Group) Comparison {
	c := Comparison{Account: g.Account, Stream: g.Name, Replicas: []Digest{}}
	account := g.Account
	if g.Name != "" {
		account = cmp.Or(account, accounts.Global)
	}
	digests, err := f.member().Cluster.Digests(ctx, account, g.Name)
	if v, _ := judge(g, digests); v == Busy && err == nil {
		if aligned, err := f.member().Cluster.AlignedDigests(ctx, account, g.Name); err == nil { // on error, keep the verdict "busy"
			digests = aligned
		}
	}
	for _, d := range digests {
		c.Replicas = append(c.Replicas, Digest{d.Node, d.Index, fmt.Sprintf("%x", d.Sum)})
	}
	c.Verdict, c.Problem = judge(g, digests)
	if err != nil && c.Verdict != Different {
		c.Verdict, c.Problem = Unproven, strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	return c
}

// judge compares the digests of a group's replicas, and says why they are not equal.
func judge(g *admin.Group, digests []cluster.Digest) (Verdict, string) {
	for i, a := range digests {
		for _, b := range digests[:i] {
			if a.Index == b.Index && a.Sum != b.Sum {
				return Different, fmt.Sprintf("nodes %s and %s differ at index %d", b.Node, a.Node, a.Index)
			}
		}
	}
	for _, r := range g.Replicas {
		if r.State == admin.ReplicaDiverged {
			return Different, fmt.Sprintf("the replica on node %s has diverged: it has committed entries that the leader lacks", r.Node)
		}
	}
	switch {
	case g.Leader == "":
		return Unproven, "there is no leader"
	case len(g.Replicas) < g.Wanted:
		return Unproven, fmt.Sprintf("there are %d of %d replicas", len(g.Replicas), g.Wanted)
	}
	for _, r := range g.Replicas {
		switch {
		case r.State != admin.ReplicaCurrent:
			return Unproven, fmt.Sprintf("the replica on node %s is %s", r.Node, r.State)
		case r.Learner:
			return Unproven, fmt.Sprintf("the replica on node %s does not vote yet", r.Node)
		case len(g.Replicas) == 1: // a single replica has no other replica to be compared with
		case !slices.ContainsFunc(digests, func(d cluster.Digest) bool { return d.Node == r.Node }):
			return Unproven, fmt.Sprintf("node %s has sent no digest", r.Node)
		}
	}
	if slices.ContainsFunc(digests, func(d cluster.Digest) bool { return d.Sum != digests[0].Sum }) {
		return Busy, "the stream changed during the comparison, so the nodes read it at different indexes"
	}
	return Equal, ""
}
