package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/access/accounts"
	"petiole/internal/app"
	"petiole/internal/cli"
	"petiole/internal/jetstream/api"
	"petiole/internal/ops/admin"
)

const (
	// answerTimeout is the timeout of a request to the other nodes. changeTimeout is the timeout of
	// a change to the cluster.
	answerTimeout = 3 * time.Second
	changeTimeout = 30 * time.Second
	// pollInterval is how often a command checks the cluster's progress.
	pollInterval = 200 * time.Millisecond
)

// Command implements [app.Cluster].
func (m *member) Command(name string) admin.Command {
	switch name {
	case doVerify:
		return decoding(m.verify)
	case doDrain:
		return decoding(m.drain)
	case doRebalance:
		return decoding(m.rebalance)
	case doRemove:
		return decoding(m.remove)
	case doRecover:
		return decoding(m.recover)
	}
	return nil
}

// decoding adapts a function with a typed request to an admin command that receives JSON.
func decoding[Request, Answer any](do func(context.Context, Request) (Answer, error)) admin.Command {
	return func(ctx context.Context, _ string, text []byte) (any, error) {
		var req Request
		if err := json.Unmarshal(text, &req); err != nil {
			return nil, err
		}
		return do(ctx, req)
	}
}

// askCluster sends a command to the running hub, which must be a cluster node with JetStream.
func askCluster(cmd *cobra.Command, f *cli.Flags, name string, request, answer any) error {
	st, err := f.Ask(cmd)
	if err != nil {
		return err
	}
	if st.Replication == nil {
		return app.Exit(app.ExitConfig, fmt.Errorf("%s has no replicas: `%s` needs a hub with `cluster` and `jetstream`", st.ServerName, cmd.CommandPath()))
	}
	return f.DoContext(cmd.Context(), cmd, name, request, answer)
}

// survey returns the state of all replicas in the cluster.
func (m *member) survey(ctx context.Context) *admin.Replication {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	r := m.node.Cluster.Status(ctx)
	return &r
}

// sync brings this node's list of nodes and streams up to date.
func (m *member) sync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	return explain(m.node.Cluster.Sync(ctx))
}

// explain translates a JetStream API error into a message for the operator.
func explain(err error) error {
	var refusal *api.Error
	switch {
	case errors.Is(err, api.ErrClusterNotAvail), errors.Is(err, context.DeadlineExceeded):
		return errors.New("no leader has answered in time: `hub status` says what to do")
	case errors.Is(err, api.ErrClusterServerNotMember):
		return app.Exit(app.ExitUsage, errors.New("the cluster has no such node: `hub status` lists them"))
	case errors.As(err, &refusal):
		return errors.New(refusal.Description)
	}
	return err
}

func pause(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(pollInterval):
		return nil
	}
}

// optionalArg returns a validator for a command that takes at most one argument. The validator
// stores the argument in *to.
func optionalArg(to *string, what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		if *to = args[0]; len(args) > 1 || *to == "" { // an empty argument, as from an unset shell variable, is refused so that it does not select everything
			return app.Exit(app.ExitUsage, fmt.Errorf("%s takes the name of one %s", cmd.CommandPath(), what))
		}
		return nil
	}
}

// streamFilter selects streams. The zero value selects all streams and the meta group.
type streamFilter struct {
	Account string `json:"account,omitempty"`
	Stream  string `json:"stream,omitempty"`
}

func (s *streamFilter) flag(c *cobra.Command) {
	c.Flags().StringVar(&s.Account, "account", "", "only streams of this `account`; users without one are in '$G'")
}

// of returns the Raft groups in r that the filter selects.
func (s *streamFilter) of(r *admin.Replication) (groups []admin.Group, _ error) {
	if *s == (streamFilter{}) {
		return append([]admin.Group{r.Meta}, r.Streams...), nil
	}
	for _, g := range r.Streams {
		if (s.Account == "" || s.Account == cmp.Or(g.Account, accounts.Global)) && (s.Stream == "" || s.Stream == g.Name) {
			groups = append(groups, g)
		}
	}
	if len(groups) == 0 {
		return nil, app.Exit(app.ExitUsage, errors.New("the cluster has no such stream: `hub status` lists them"))
	}
	return groups, nil
}
