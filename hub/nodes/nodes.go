// Package nodes serves the commands about the nodes of a cluster: verify, drain, rebalance, remove and recover.
package nodes

import (
	"cmp"
	"context"
	"errors"
	"time"

	"petiole/hub/fleet/commands"
	"petiole/hub/host"
	"petiole/hub/host/member"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/node/ops/admin"
)

// The admin commands of a cluster node, with their request and response.
const (
	VerifyCommand    = "verify"    // [VerifyRequest]; a list of [Comparison]
	DrainCommand     = "drain"     // [DrainRequest]; [DrainReport]
	RebalanceCommand = "rebalance" // nothing; [RebalanceReport]
	RemoveCommand    = "remove"    // a node's name; whether the node is gone already
	RecoverCommand   = "recover"   // [RecoverRequest]; a list of [Recovery]
)

const (
	// answerTimeout is the timeout of a request to the other nodes. changeTimeout is the timeout of
	// a change to the cluster.
	answerTimeout = 3 * time.Second
	changeTimeout = 30 * time.Second
	// pollInterval is how often a command checks the cluster's progress.
	pollInterval = 200 * time.Millisecond
)

// Feature serves the commands.
type Feature struct {
	host.Idle
	Host *host.Host
}

func (f Feature) member() *member.Node { return f.Host.Member() }

// Commands implements [host.Feature].
func (f Feature) Commands() commands.Table {
	if !f.Host.Clustered() {
		return nil
	}
	return commands.Table{
		VerifyCommand:      {Run: commands.Typed(f.verify)},
		DrainCommand:       {Run: commands.Typed(f.drain)},
		RebalanceCommand:   {Run: commands.Typed(f.rebalance)},
		RemoveCommand:      {Run: commands.Typed(f.remove)},
		RecoverMoveCommand: {Run: commands.Typed(f.recoverMove)},
		RecoverCommand:     {Run: commands.Typed(f.recover)},
	}
}

// survey returns the state of all replicas in the cluster.
func (f Feature) survey(ctx context.Context) *admin.Replication {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	return new(f.member().Cluster.Status(ctx))
}

// sync brings this node's list of nodes and streams up to date.
func (f Feature) sync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	return forOperator(f.member().Cluster.Sync(ctx))
}

// forOperator translates a JetStream API error into a message for the operator.
func forOperator(err error) error {
	var refusal *api.Error
	switch {
	case errors.Is(err, api.ErrClusterNotAvail), errors.Is(err, context.DeadlineExceeded):
		return errors.New("no leader has answered in time: `hub status` says what to do")
	case errors.Is(err, api.ErrClusterServerNotMember):
		return node.Exit(node.ExitUsage, errors.New("the cluster has no such node: `hub status` lists them"))
	case errors.As(err, &refusal):
		return errors.New(refusal.Description)
	}
	return err
}

func pause(ctx context.Context) error {
	retry.Sleep(ctx, pollInterval)
	return ctx.Err()
}

// StreamFilter selects streams. The zero value selects all streams and the meta group.
type StreamFilter struct {
	Account string `json:"account,omitempty"`
	Stream  string `json:"stream,omitempty"`
}

// of returns the Raft groups in r that the filter selects.
func (s *StreamFilter) of(r *admin.Replication) (groups []admin.Group, _ error) {
	if *s == (StreamFilter{}) {
		return append([]admin.Group{r.Meta}, r.Streams...), nil
	}
	for _, g := range r.Streams {
		if (s.Account == "" || s.Account == cmp.Or(g.Account, accounts.Global)) && (s.Stream == "" || s.Stream == g.Name) {
			groups = append(groups, g)
		}
	}
	if len(groups) == 0 {
		return nil, node.Exit(node.ExitUsage, errors.New("the cluster has no such stream: `hub status` lists them"))
	}
	return groups, nil
}

// remove removes a node from the cluster. gone is false while the node is still handing over its
// streams.
func (f Feature) remove(ctx context.Context, node string) (gone bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	err := f.member().Cluster.RemoveNode(ctx, node)
	return f.member().Cluster.State().Peer(node) == nil, forOperator(err)
}
