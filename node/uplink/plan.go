package uplink

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/storage/vfs"
	"petiole/sync/plans"
	"petiole/sync/session"
)

// planKeeper decides what an edge does with the plans from its hub. A plan is the set of exports,
// imports and live subjects that the hub wants the edge to have. The planKeeper belongs to the Uplink
// and not to the link, because applying a plan may restart the link.
type planKeeper struct {
	service plans.Edge
	once    sync.Once
	offer   atomic.Pointer[planOffer] // nil until the hub sends a plan
	queued  atomic.Bool               // true while a goroutine is waiting to run settlePlan
	// changedOnTrial is true once a new plan has applied during a trial.
	changedOnTrial atomic.Bool

	// These fields are guarded by [node.Node.Reconfigure].
	retry *time.Timer
	shown string // the hash of the waiting plan in the last [PlanReport]
}

// planOffer is the latest plan that a hub has sent.
type planOffer struct {
	data []byte
	hub  *config.Uplink // the hub that sent the plan; the edge may have joined another hub since
}

const (
	// planRetry is the delay before the edge tries again to save and apply a plan. planRetryFull is
	// that delay on a full disk.
	planRetry     = time.Minute
	planRetryFull = 5 * time.Second
	planWarning   = "the hub's plan may not work as intended"
	planUnsaved   = "the edge's disk is too full to save it, so it only withdraws rights, changes logins, and removes or changes imports until there is room: free some space, or delete a stream"
)

// planService returns the function that receives the hub's plans on a link session. An edge takes
// plans only from a hub that it joined by invitation, not from one that its configuration file
// names.
func (u *Uplink) planService(c *config.Config) func(*session.Session) {
	if !c.Joined() {
		return func(*session.Session) {}
	}
	k := &u.plans
	k.once.Do(func() {
		st := appliedStatus(c)
		k.service.SetVersion(u.upgrades.planVersion())
		k.service.SetStatus(st)
		if st.Warning != "" {
			u.node.Log.Warn(planWarning, "warning", st.Warning)
		}
	})
	k.service.SetRules(c.Plan.RuleStates(c.PlanRefusals()))
	u.reviewPlan()
	return func(s *session.Session) {
		k.service.Attach(s, func(data []byte) {
			k.offer.Store(&planOffer{data, c.Uplink})
			u.reviewPlan()
		})
	}
}

// appliedStatus returns the status of the plan that is in effect in the configuration c.
func appliedStatus(c *config.Config) plan.Status {
	if c.Plan == nil {
		return plan.Status{State: plan.Pending}
	}
	return plan.Status{ID: c.Plan.Hash(), State: plan.Applied, Refused: c.PlanRefusals(), Warning: c.PlanWarning(), Asks: c.Link.Plan != plan.Accept}
}

// reviewPlan runs settlePlan in the background. Call it when the hub has sent a new plan or the
// configuration has changed.
func (u *Uplink) reviewPlan() {
	k := &u.plans
	if !u.node.Config().Joined() || k.queued.Swap(true) {
		return
	}
	go func() {
		_ = u.node.Reconfigure(func() error { // fails only if the node stops
			k.queued.Store(false)
			u.settlePlan("")
			return nil
		})
	}()
}

func (k *planKeeper) stopRetry() {
	if k.retry != nil {
		k.retry.Stop()
	}
}

// currentOffer returns the latest plan received from the hub that configuration c names, or nil.
func (u *Uplink) currentOffer(c *config.Config) []byte {
	if o := u.plans.offer.Load(); o != nil && reflect.DeepEqual(o.hub, c.Uplink) {
		return o.data
	}
	return nil
}

// settlePlan applies the hub's latest plan if the edge's settings permit that, and reports the
// outcome. accepted is the hash of a plan that the edge's owner has just accepted, if any. It
// runs within [node.Node.Reconfigure].
func (u *Uplink) settlePlan(accepted string) plan.Status {
	k, c := &u.plans, u.node.Config()
	if !c.Joined() {
		return plan.Status{State: plan.Refused, Reason: node.ErrStopping.Error()}
	}
	if u.standsBy() {
		return appliedStatus(c)
	}
	st, version := appliedStatus(c), u.upgrades.planVersion()
	k.service.SetVersion(version)
	var unsaved *plan.Plan
	if data := u.currentOffer(c); data != nil {
		var p *plan.Plan
		p, st = judgePlan(c, data, accepted, version, u.site != nil)
		if st.State == plan.Pending && u.site != nil {
			st.Reason = "it waits for `hub plan accept` at the site"
		}
		if p != nil && u.upgrades.onTrial() {
			k.changedOnTrial.Store(true) // the plan cannot wait, because the hub has changed the edge's rights
		}
		if p != nil {
			if err := u.applyPlan(p); err != nil {
				st.State, st.Reason = plan.Refused, "the edge cannot apply it, and tries again each minute: "+err.Error()
				retry := planRetry
				if vfs.IsNoSpace(err) {
					unsaved, retry, st.Reason = p, planRetryFull, planUnsaved
				}
				k.stopRetry()
				k.retry = time.AfterFunc(retry, u.reviewPlan)
			}
		}
		c = u.node.Config()
		if st.State == plan.Applied {
			st.Refused, st.Warning = c.PlanRefusals(), c.PlanWarning()
		}
	}
	u.setUnsavedPlan(unsaved)
	if c.Plan != nil && u.sameHub(c) == nil { // rewrite the exports in joined.conf, because the `deny` setting may have changed or a crash may have left them stale
		if err := u.store().copyExports(c.LinkSettings().Exports, false); err != nil && unsaved == nil {
			u.node.Log.Warn("cannot copy the plan's exports to "+config.JoinedFile+"; they would run if "+config.PlanFile+" were damaged", "error", err)
		}
	}
	st.Asks = c.Link.Plan != plan.Accept
	k.service.SetRules(c.Plan.RuleStates(c.PlanRefusals()))
	if k.service.SetStatus(st) {
		u.logPlan(st)
	}
	return st
}

// judgePlan decides whether the edge accepts an encoded plan. It returns the status to report to
// the hub, and the decoded plan if that has to be applied.
func judgePlan(c *config.Config, data []byte, accepted string, version plan.Version, site bool) (*plan.Plan, plan.Status) {
	st := plan.Status{ID: idOf(data), State: plan.Applied}
	p, _, err := decodePlan(data)
	if err == nil && c.Plan != nil {
		st.Reason = inheritPasswords(p, c.Plan)
		p.Clients = p.Clients.Following(c.ReplacedUsers())
	}
	switch {
	case errors.Is(err, plan.ErrTooNew):
		st.State, st.Reason = plan.TooNew, err.Error()
	case err != nil:
		st.State, st.Reason = plan.Refused, escape.Line(err.Error())
	case p.Beyond(version) != "":
		st.State, st.Reason = plan.TooNew, "the edge is on trial, and its previous version does not know `"+p.Beyond(version)+"`; it takes the plan after the upgrade"
	case c.Plan != nil && config.SamePlan(p, c.Plan) && !c.ReplacesMore(p):
		if p.Changed.After(c.Plan.Changed) {
			return p, st
		}
	case c.Plan != nil && p.Changed.Before(c.Plan.Changed):
		st.State, st.Reason = plan.Refused, olderReason(c.Plan, p, st.Reason)
	case c.Link.Plan != plan.Accept && accepted != st.ID:
		st.State, st.Reason = plan.Pending, "it waits for `"+health.Program(site)+" plan accept` at the edge"
	default:
		return p, st
	}
	return nil, st
}

// inheritPasswords gives p the passwords of the former plan, and returns a [plan.ReasonOtherSecret] if p had others.
// It then also dates p back. So its ID is not the hub's, which sends it again at each link, and hears that reason.
func inheritPasswords(p, former *plan.Plan) (reason string) {
	if name := p.Clients.OtherSecret(former.Clients); name != "" {
		reason, p.Changed = plan.ReasonOtherSecret(name), p.Changed.Add(-time.Millisecond)
	}
	p.Clients = p.Clients.Inherit(former.Clients)
	return reason
}

// olderReason says why the edge refuses an older plan. It offers --force only if that ends no password.
// otherSecret is a [plan.ReasonOtherSecret], or empty.
func olderReason(present, older *plan.Plan, otherSecret string) string {
	if otherSecret != "" {
		return plan.ReasonOlder + ", and " + otherSecret
	}
	reason := fmt.Sprintf("%s of %s, as after a restore of the hub; ", plan.ReasonOlder, present.Changed.UTC().Format("2006-01-02 15:04 MST"))
	if password := logins.Compare("", present.Clients, older.Clients, nil).Removal(); password != "" {
		return reason + "apply the newest fleet file with its original secrets, because this plan lacks " + password
	}
	return reason + "repeat the lost changes with `hub fleet apply` or `hub edges set`, or send this plan with `hub edges set NAME --force`"
}

// idOf returns the hash of a packed plan, which need not be valid.
func idOf(packed []byte) string {
	data, _ := plan.Unpack(packed)
	return plan.HashOf(data)
}

// sameHub returns an error if the hub that is saved in the store is no longer the one in the
// running configuration c.
func (u *Uplink) sameHub(c *config.Config) error {
	h, err := u.store().read()
	if h == nil || !reflect.DeepEqual(h.Uplink, c.Uplink) {
		return cmp.Or(err, errors.New(config.JoinedFile+" has changed; reload the edge"))
	}
	return nil
}

// applyPlan saves a valid plan and puts it into effect. Unlike a reload, it does not read the
// edge's own configuration file, which may be in the middle of an edit, and it does not disturb
// clients.
func (u *Uplink) applyPlan(p *plan.Plan) error {
	cur := u.node.Config()
	store := u.store()
	save := func(p *plan.Plan) error {
		if err := store.writePlan(p); err != nil {
			return err
		}
		return store.copyExports(plan.Merge(&cur.Link, p).Exports, true)
	}
	if err := cmp.Or(u.sameHub(cur), u.checkPlan(p)); err != nil {
		return err
	}
	var err error
	if u.node.Engine == nil {
		err = save(p)
	} else {
		err = u.node.Engine.WithReserve(func() error { return save(p) })
	}
	if err == nil {
		u.announceExports(cur)
		err = u.rereadStore()
	}
	if err != nil && cur.Plan != nil {
		_ = save(cur.Plan) // try to restore the previous plan; if that fails too, the next start runs with the new plan
	}
	return err
}

// checkPlan returns an error if a valid plan does not fit the edge's streams.
func (u *Uplink) checkPlan(p *plan.Plan) error {
	next := *u.node.Config()
	h, err := u.store().read()
	if h == nil {
		return err
	}
	h.Plan = p
	if h.Exports, err = config.ParseExports(p.Exports); err != nil {
		return err
	}
	u.store().setJoined(&next, h)
	return u.checkExceptions(&next)
}

// rereadStore rereads and applies the files in the store that describe the joined hub. It runs within
// [node.Node.Reconfigure].
func (u *Uplink) rereadStore() error {
	cur := u.node.Config()
	h, err := u.store().read()
	if err != nil || h == nil {
		return cmp.Or(err, errors.New(config.JoinedFile+" is missing; join again"))
	}
	next := *cur
	u.store().setJoined(&next, h)
	return u.adopt(&next, false)
}

// adopt puts a configuration into effect that differs only in what comes from the store.
func (u *Uplink) adopt(next *config.Config, restart bool) error {
	// The link reads its exports and linger only when it starts. It also restarts if the plan was unreadable; see newImports.
	if cur := u.node.Config(); !restart && reflect.DeepEqual(next.Exports, cur.Exports) && next.Link.Linger == cur.Link.Linger && !cur.PlanUnknown() {
		u.node.SetConfigLocked(next)
	} else if err := u.node.RelinkLocked(next); err != nil {
		return err
	}
	u.publishSettings()
	u.node.ApplyUsersLocked()
	return nil
}

func (u *Uplink) logPlan(st plan.Status) {
	switch st.State {
	case plan.Applied:
		u.node.Log.Info("the hub's plan is applied", "plan", st.ID)
		if st.Reason != "" {
			u.node.Log.Warn("the edge keeps its passwords", "reason", st.Reason)
		}
	case plan.Pending:
		if st.Reason != "" && u.site != nil {
			u.node.Log.Warn("head office has a new plan: `hub plan` shows it, and `hub plan accept ID` applies it", "plan", st.ID)
		} else if st.Reason != "" {
			u.node.Log.Warn("the hub has a new plan: `edge plan` shows it, and `edge plan accept ID` applies it", "plan", st.ID)
		}
	default:
		u.node.Log.Warn("the hub's plan is refused; the previous one stays", "plan", st.ID, "reason", st.Reason)
	}
	if st.Warning != "" {
		u.node.Log.Warn(planWarning, "warning", st.Warning)
	}
	for _, r := range st.Refused {
		u.node.Log.Warn("a part of the hub's plan is refused", "entry", r.Entry, "reason", r.Reason)
	}
}

// planStatus returns the edge's response to the latest plan (settings) from its hub, or nil if the
// edge does not take plans.
func (u *Uplink) planStatus() *plan.Status {
	if !u.node.Config().Joined() {
		return nil
	}
	return new(u.plans.service.Status())
}

// Admin commands of an edge. Both respond with a [PlanReport].
const (
	PlanCommand       = "plan"
	AcceptPlanCommand = "accept-plan" // accepts a plan that awaits the consent of the edge's owner; the request holds the plan's hash
)

// PlanReport describes an edge's plan.
type PlanReport struct {
	Plan    *plan.Plan     `json:"plan"` // the accepted plan; nil if it is unreadable
	Refused []plan.Refusal `json:"refused,omitempty"`
	Warning string         `json:"warning,omitempty"`
	Consent plan.Consent   `json:"consent"` // whether the edge applies the next plan at once or asks its owner
	Latest  plan.Status    `json:"latest"`  // the response to the hub's latest plan
	// Waiting is the plan that awaits the consent of the edge's owner. WouldRefuse lists the parts
	// of it that the edge's `link` settings forbid.
	Waiting     *plan.Plan     `json:"waiting,omitempty"`
	WouldRefuse []plan.Refusal `json:"would_refuse,omitempty"`
	Shown       string         `json:"shown,omitempty"`   // the hash of the plan that was waiting in the previous report
	Created     string         `json:"created,omitempty"` // the path of link.conf, if the command has created it
}

// ReportPlan describes the plan in a configuration.
func ReportPlan(c *config.Config) (*PlanReport, error) {
	switch {
	case c.HubUnknown != "":
		return nil, node.Exit(node.ExitConfig, errors.New(c.HubUnknown))
	case c.Uplink != nil && !c.Joined():
		return nil, node.Exit(node.ExitConfig, errors.New("this edge takes no plan, because its configuration names the hub: set `exports`, `imports` and `live` there"))
	case !c.Joined():
		return nil, node.Exit(node.ExitConfig, errors.New("this edge has no plan, because it has joined no hub: `hub invite` prints the command for that"))
	}
	warning := cmp.Or(c.PlanWarning(), c.OwnPasswordWarning())
	return &PlanReport{Plan: c.Plan, Refused: c.PlanRefusals(), Warning: warning, Consent: c.Link.Plan, Latest: appliedStatus(c)}, nil
}

// planCommand runs [PlanCommand] or [AcceptPlanCommand], within [node.Node.Reconfigure].
func (u *Uplink) planCommand(name string, request []byte) (*PlanReport, error) {
	if u.site != nil && !u.hasJoined() {
		return nil, errNoHeadOffice
	}
	if _, err := ReportPlan(u.node.Config()); err != nil {
		return nil, err
	}
	st, created := u.settlePlan(""), ""
	if name == AcceptPlanCommand {
		var id string
		if err := json.Unmarshal(request, &id); err != nil || st.State != plan.Pending || st.ID == "" || !strings.EqualFold(id, st.ID) {
			return nil, fmt.Errorf("the plan %.20q does not wait here; the hub may have changed it: look at `%s plan` again", id, node.CommandName(u.program()))
		}
		st = u.settlePlan(st.ID)
		if st.State != plan.Applied {
			return nil, errors.New("the plan is not applied: " + st.Reason)
		}
		var err error
		if created, err = u.acceptLaterPlans(); err != nil {
			return nil, node.Exit(node.ExitCannotStore, fmt.Errorf("the plan is applied, but the next one will wait too: %w", err))
		}
	}
	c := u.node.Config()
	r, err := ReportPlan(c)
	if err != nil {
		return nil, err
	}
	r.Latest, r.Created = st, created
	if data := u.currentOffer(c); st.State == plan.Pending && idOf(data) == st.ID {
		if r.Waiting, err = plan.Decode(data); err == nil {
			r.WouldRefuse = plan.Merge(&c.Link, r.Waiting).Refused
		}
	}
	r.Shown, u.plans.shown = u.plans.shown, ""
	if r.Waiting != nil {
		u.plans.shown = st.ID
	}
	return r, err
}

// acceptLaterPlans makes the edge accept future plans without asking its owner. It does so by
// creating link.conf, as a new join would. That file is missing only if the edge joined with a
// release that had no plans. acceptLaterPlans returns the file's path if it has created it.
func (u *Uplink) acceptLaterPlans() (string, error) {
	store := u.store()
	if _, exists, err := store.readChoices(); exists {
		return "", err
	}
	if err := store.writeChoices(config.Choices{Plan: plan.Accept}); err != nil {
		return "", err
	}
	return node.FullPath(store.path(config.LinkFile)), u.rereadStore()
}
