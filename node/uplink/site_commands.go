package uplink

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/config"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/link"
)

// A hub joins and leaves while it runs, because only then can it reach its registry and its cluster.
const (
	JoinCommand  = "join"  // takes a [JoinRequest], and responds with a [JoinResult]
	LeaveCommand = "leave" // takes a [LeaveRequest], and responds with the site's former name
)

// JoinRequest makes a hub a site.
type JoinRequest struct {
	Token   string         `json:"token"`
	Choices config.Choices `json:"choices"`
	Timeout time.Duration  `json:"timeout"` // how long to try to reach head office
}

// JoinResult is the response to [JoinCommand].
type JoinResult struct {
	Name   string `json:"name"`
	Former string `json:"former,omitempty"` // the name before this join
	Resent uint64 `json:"resent,omitempty"` // see [Kept]
	// Rebuilt says that --no-resend has had no effect, because the hub has the former one's address.
	Rebuilt bool        `json:"rebuilt,omitempty"`
	Link    LinkResult  `json:"link"`
	Plan    *PlanReport `json:"plan"`
}

// LeaveRequest ends a site's link.
type LeaveRequest struct {
	Force bool `json:"force"` // even while messages wait
}

var errNoHeadOffice = node.Exit(node.ExitConfig, errors.New("this hub has joined no other: `hub invite` at head office prints a token for `hub join`"))

func (u *Uplink) hasJoined() bool {
	c := u.node.Config()
	return c.Joined() || c.HubUnknown != ""
}

// checkJoin returns why a hub may not join with this token and these choices.
func (u *Uplink) checkJoin(t *invite.Token, given config.Choices) error {
	switch {
	case u.site == nil:
		return nil
	case u.node.Engine == nil:
		return node.Exit(node.ExitConfig, errors.New("a site keeps its messages in JetStream, which is off: turn jetstream on, and restart the hub"))
	case u.cluster() != nil && len(given.Deny) > 0:
		return node.Exit(node.ExitUsage, errors.New(plan.ClusterDeniesNothing+": join with --ask instead, and approve each plan"))
	}
	return cmp.Or(u.site.CheckToken(t), u.site.Check())
}

func (u *Uplink) joinCommand(ctx context.Context, _ string, request []byte) (any, error) {
	var q JoinRequest
	if err := json.Unmarshal(request, &q); err != nil {
		return nil, node.Exit(node.ExitUsage, err)
	}
	t, err := ReadToken(q.Token)
	if err != nil {
		return nil, err
	}
	var r JoinResult
	if former := u.node.Config().Uplink; former != nil {
		r.Former = former.Name
	}
	var kept uint64
	if st := u.linkStatus(); st != nil && u.store().moves(t) {
		kept = Kept(st)
	}
	attempt, cancel := context.WithTimeout(ctx, q.Timeout)
	defer cancel()
	w, err := u.join(attempt, t, q.Choices)
	if err != nil {
		return nil, err
	}
	r.Name, r.Rebuilt = w.Name, q.Choices.NoResend && !w.NoResend
	if !w.NoResend {
		r.Resent = kept
	}
	if r.Link, err = u.linkSite(ctx); err != nil {
		return nil, fmt.Errorf("joined, but the link does not start: %w", err)
	}
	r.Plan, err = ReportPlan(u.node.Config())
	return r, err
}

// linkSite applies a join, and waits for the link. In a cluster, another node may run that.
func (u *Uplink) linkSite(ctx context.Context) (r LinkResult, _ error) {
	u.plans.offer.Store(nil) // the plan of the join replaces it
	if err := u.node.Reconfigure(func() error { return u.FollowLocked(true) }); err != nil {
		return r, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*linkTime)
	defer cancel()
	for !r.Connected && retry.Sleep(ctx, linkTime/100) {
		if st := u.linkStatus(); st != nil {
			r = LinkResult{Connected: st.Connected, Hub: st.HubName, Error: st.LastError}
		}
	}
	return r, nil
}

// linkStatus describes the site's link, on whichever node that runs. It is nil without one.
func (u *Uplink) linkStatus() *link.EdgeStatus {
	var st admin.Status
	if l := u.node.Uplink(); l != nil {
		l.Describe(&st)
	}
	return st.Hub
}

// leaveCommand keeps the site's key and positions, so that a later join sends nothing twice.
func (u *Uplink) leaveCommand(_ context.Context, _ string, request []byte) (name any, err error) {
	var q LeaveRequest
	if err := json.Unmarshal(request, &q); err != nil {
		return nil, node.Exit(node.ExitUsage, err)
	}
	err = u.node.Reconfigure(func() error {
		if !u.hasJoined() {
			return errNoHeadOffice
		}
		if err := u.checkDelivered(); err != nil && !q.Force {
			return fmt.Errorf("%w: wait until `hub status` shows none, or leave them here with --force", err)
		}
		name = u.nameAtHub("")
		for _, file := range []string{config.JoinedFile, config.PlanFile, config.LinkFile} {
			if err := u.store().remove(file); err != nil {
				return node.Exit(node.ExitCannotStore, err)
			}
		}
		return u.FollowLocked(true)
	})
	return name, err
}

// checkDelivered returns an error unless head office has all exported messages.
func (u *Uplink) checkDelivered() error {
	r, ok := u.node.UplinkReport()
	if !ok || u.link.Load() == nil && !u.standsBy() {
		return errors.New("the link does not run, so messages may wait for head office")
	}
	var waiting uint64
	for i := range r.Edges[0].Exports {
		waiting += r.Edges[0].Exports[i].Waiting
	}
	if waiting > 0 {
		return fmt.Errorf("messages still wait for head office (%d)", waiting)
	}
	return nil
}
