package orders

import (
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"

	"petiole/hub/fleet/commands"
	"petiole/hub/host"
	"petiole/internal/base/health"
	"petiole/node"
	"petiole/node/ops/admin"
)

// The admin commands of `hub orders`.
const (
	ListCommand   = "orders"        // [ListRequest]; [Listing]
	CancelCommand = "orders-cancel" // [CancelRequest]; [Cancellation]
)

// Feature runs the [Service] of a node, and serves `hub orders`.
type Feature struct {
	host.Idle
	host    *host.Host
	leader  *host.Call[envelope, json.RawMessage]
	service atomic.Pointer[Service] // nil unless the node runs with JetStream
}

// New returns the feature.
func New(h *host.Host) *Feature {
	f := &Feature{host: h}
	f.leader = host.NodeCall(h, "orders", f.serve)
	return f
}

// Start implements [host.Feature].
func (f *Feature) Start() {
	if f.host.Engine != nil {
		f.service.Store(start(f.host, f.leader))
	}
}

// Stop implements [host.Feature].
func (f *Feature) Stop() {
	if s := f.service.Swap(nil); s != nil {
		s.Close()
	}
}

// Survey implements [host.Feature].
func (f *Feature) Survey(st *admin.Status) (problems health.List) {
	st.Orders, problems = f.service.Load().Status()
	return problems
}

// Resembles is [Service.Resembles]. It runs at any time.
func (f *Feature) Resembles(account, subj string) bool {
	return f.service.Load().Resembles(account, subj)
}

// running returns the service, or why there is none.
func (f *Feature) running() (*Service, error) {
	if s := f.service.Load(); s != nil {
		return s, nil
	}
	return nil, node.Exit(node.ExitUnavailable, errors.New("this node is starting or stopping, or has no JetStream: try again, or ask another node"))
}

func (f *Feature) serve(ctx context.Context, e envelope) (json.RawMessage, error) {
	s, err := f.running()
	if err != nil {
		return nil, err
	}
	return s.serve(ctx, e)
}

// Commands implements [host.Feature]. The commands show orders' texts, so no viewer may send them.
func (f *Feature) Commands() commands.Table {
	return commands.Table{
		ListCommand:   {Role: admin.Admin, Run: commands.Typed(f.list)},
		CancelCommand: {Role: admin.Admin, Run: commands.Typed(f.cancel)},
	}
}

func (f *Feature) list(ctx context.Context, q ListRequest) (l Listing, _ error) {
	s, err := f.running()
	if err != nil {
		return l, err
	}
	l, err = s.List(ctx, q)
	return l, withExitCode(err)
}

func (f *Feature) cancel(ctx context.Context, q CancelRequest) (c Cancellation, _ error) {
	s, err := f.running()
	if err != nil {
		return c, err
	}
	q.By = admin.CallerOf(ctx).Login()
	c, err = s.Cancel(ctx, q)
	if c.Count > 0 {
		f.host.Log.Info("orders cancelled", "count", c.Count, "by", q.By)
	}
	return c, withExitCode(err)
}

func withExitCode(err error) error {
	if _, usage := errors.AsType[UsageError](err); usage {
		return node.Exit(node.ExitUsage, err)
	}
	if errors.Is(err, ErrNone) {
		return node.Exit(node.ExitConfig, err)
	}
	return node.Exit(node.ExitUnavailable, err)
}
