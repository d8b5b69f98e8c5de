package config

import (
	"bytes"
	"cmp"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"petiole/internal/base/saved"
	"petiole/internal/config/input"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// Files in the store directory of an edge that has joined a hub, beside [JoinedFile].
const (
	PlanFile = "plan.conf" // the hub's plan that the edge has accepted
	LinkFile = "link.conf" // the decisions of the edge's owner about the hub's plans; see [Choices]
)

// Choices are the decisions of an edge's owner about the plans that the hub sends: whether to
// accept them without asking, and which subjects they must not touch.
type Choices struct {
	Plan  plan.Consent
	Deny  []string // as typed
	Proxy string   // the proxy through which the edge has joined

	Logs     *bool // see [plan.Local]
	Upgrades []string

	// NoResend concerns one join, so it is saved in [JoinedFile]; see [Uplink.NoResend].
	NoResend bool

	Warnings []*Problem // about the file that the choices were read from
}

// ParseChoices parses the contents of [LinkFile]. name is the file name for error messages.
func ParseChoices(name string, text []byte) (c Choices, _ error) {
	if isUTF16(text) {
		return c, &Error{Problems: []*Problem{utf16Problem(name)}}
	}
	text = saved.Text(text)
	if isBlank(text) {
		p := emptyProblem(name)
		if bytes.IndexByte(text, 0) >= 0 {
			return c, &Error{Problems: []*Problem{p}}
		}
		p.What += ", so it denies nothing" // the edge has linked with such a file, and must go on
		return Choices{Warnings: []*Problem{p}}, nil
	}
	tree, problem := parseText(name, string(text))
	if problem != nil {
		return c, &Error{Problems: []*Problem{problem}}
	}
	d := &decoder{program: Edge}
	d.block(value{raw: tree, file: name}, []key{{names: []string{"link"}, accepts: "a block { plan, deny, proxy, logs, upgrades }", set: func(d *decoder, v value, _ string) {
		d.block(v, []key{
			{names: []string{"plan"}, accepts: "accept or ask", set: enumKey((*string)(&c.Plan), string(plan.Accept), string(plan.Ask))},
			{names: []string{"deny"}, accepts: acceptsSubjects, set: denyKey(&c.Deny)},
			proxyKey(&c.Proxy),
			logsKey(&c.Logs),
			upgradesKey(&c.Upgrades),
		})
	}}})
	if len(d.problems) > 0 {
		return Choices{}, (&Error{Problems: d.problems}).sorted()
	}
	c.Deny = append(d.checkRepeats(d.scan(name, text)), c.Deny...)
	c.Warnings = d.warnings
	return c, nil
}

// Text returns the contents of [LinkFile]. Plan must be set.
func (c Choices) Text() []byte {
	text := "# What this edge permits its hub. You may edit this file, and reload the edge. In the edge's own\n" +
		"# configuration, `link { deny }` adds to this, and the other keys of `link` count instead of these.\n" +
		"link {\n  plan: " + string(c.Plan) + "\n"
	if len(c.Deny) > 0 {
		text += "  deny: " + invite.Literal(c.Deny) + "\n"
	}
	if c.Proxy != "" {
		text += "  proxy: " + invite.Literal(c.Proxy) + "\n"
	}
	if c.Logs != nil && *c.Logs {
		text += "  logs: true\n"
	}
	if len(c.Upgrades) > 0 {
		text += "  upgrades: " + invite.Literal(c.Upgrades) + "\n"
	}
	return []byte(text + "}\n")
}

// HasConsent reports whether Logs or Upgrades is set.
func (c Choices) HasConsent() bool { return c.Logs != nil || c.Upgrades != nil }

// SetConsent copies Logs and Upgrades from given, if they are set there.
func (c *Choices) SetConsent(given Choices) {
	c.Logs = cmp.Or(given.Logs, c.Logs)
	if given.Upgrades != nil {
		c.Upgrades = given.Upgrades
	}
}

// AddTo returns the edge's configured link settings, own, with the owner's choices added. If
// neither own nor the choices say how to treat a new plan from the hub, the edge asks its owner
// first. So a hub cannot reconfigure an edge that has joined without plans.
func (c Choices) AddTo(own plan.Local) plan.Local {
	own.Deny, own.Proxy = slices.Concat(own.Deny, input.Denied(c.Deny)), cmp.Or(own.Proxy, c.Proxy)
	own.Logs = cmp.Or(own.Logs, c.Logs)
	if own.Upgrades == nil {
		own.Upgrades = c.Upgrades
	}
	for _, consent := range []plan.Consent{c.Plan, plan.Ask} {
		if own.Plan == "" {
			own.Plan = consent
		}
	}
	return own
}

// PlanOf returns a plan that contains only the given exports.
func PlanOf(exports []Export) *plan.Plan {
	p := &plan.Plan{}
	for _, e := range exports {
		p.Exports = append(p.Exports, e.planned())
	}
	return p
}

// planned returns the export as an entry of a plan.
func (e *Export) planned() plan.Export {
	return plan.Export{Subjects: e.Subjects, Except: e.Except, Stream: e.Stream, To: e.To, ExportSettings: e.ExportSettings}
}

// SamePlan reports whether two plans have the same effect. They may differ in their times, and in
// how they spell a duration.
func SamePlan(a, b *plan.Plan) bool {
	x, errA := ParseExports(a.Exports)
	y, errB := ParseExports(b.Exports)
	rest := *a
	rest.Exports = b.Exports
	return errA == nil && errB == nil && reflect.DeepEqual(x, y) && rest.Same(b) && a.Clients.SameHashes(b.Clients)
}

// JoinedHub is what an edge's store says about the hub that it has joined.
type JoinedHub struct {
	File    string // the path of [JoinedFile]
	Uplink  *Uplink
	Choices Choices
	Plan    *plan.Plan    // the plan that the edge has accepted from the hub; nil if its file is unreadable
	Exports []Export      // the plan's exports; if the plan is unreadable, those in [JoinedFile]
	Cluster *plan.Cluster // nil unless a cluster has joined
}

// joinedState holds the edge's own settings from before [Config.SetJoined], and the parts of the
// hub's plan that were not applied.
type joinedState struct {
	exports []Export
	link    plan.Local
	refused []plan.Refusal

	consentLeft *Consent // set by [Config.WithdrawConsent], so that a new plan revives nothing
}

// SetJoined adds a joined hub and the permitted parts of its plan to the edge's own configuration.
// It replaces the result of an earlier call. It is safe to call on a shallow copy of a Config,
// because it modifies no shared memory.
func (c *Config) SetJoined(h *JoinedHub) {
	own := joinedState{exports: c.Exports, link: c.Link}
	if c.joined != nil {
		own = *c.joined
	}
	c.Exports, c.Link, c.Plan = slices.Clone(own.exports), h.Choices.AddTo(own.link), h.Plan
	c.Link.Cluster = h.Cluster
	if h.Plan != nil && !c.Link.OwnLinger {
		c.Link.Linger = h.Plan.Linger.Value()
	}
	if own.consentLeft != nil {
		c.limitConsent(*own.consentLeft)
	}
	if h.Uplink != nil {
		c.Link.Deny = ExpandDenials(c.Link.Deny, h.Uplink.Name, h.Uplink.NameToken)
	}
	c.Warnings = slices.DeleteFunc(slices.Clone(c.Warnings), func(p *Problem) bool {
		return p.File == h.File || p.File == filepath.Join(filepath.Dir(h.File), LinkFile)
	})
	c.Warnings = append(c.Warnings, h.Choices.Warnings...)
	for _, e := range h.Exports {
		for _, s := range slices.Concat(e.Subjects, e.Except) {
			c.warnOfPlan(h.File, "exports", input.CheckSubject(s))
		}
	}
	if h.Plan != nil {
		for _, l := range h.Plan.Live {
			c.warnOfPlan(h.File, "live", input.CheckSubject(l.Subject()))
		}
		for _, i := range h.Plan.Imports {
			c.warnOfPlan(h.File, "imports", FilterTypo(i))
		}
		c.warnOfDenials(h)
	}
	c.warnOfOwnEntries(h.File)
	var permitted []Export
	for i, e := range h.Exports {
		single := PlanOf(h.Exports[i : i+1])
		if h.Plan != nil {
			single.Imports = h.Plan.OrderImports() // they permit the exports of their receipts
		}
		if len(plan.Merge(&c.Link, single).Exports) == 0 {
			continue
		}
		if e.Account == "" {
			e.Account = c.Link.Account
		}
		permitted = append(permitted, e)
	}
	own.refused = c.Join(h.File, h.Uplink, permitted)
	c.joined = &own
}

// ClearJoined undoes [Config.SetJoined], and forgets what was wrong with the store's files. It is safe on a shallow copy too.
func (c *Config) ClearJoined() {
	if c.joined != nil {
		c.Exports, c.Link, c.Uplink, c.Plan, c.joined = c.joined.exports, c.joined.link, nil, nil, nil
	}
	c.HubUnknown = ""
	c.Warnings = slices.DeleteFunc(slices.Clone(c.Warnings), func(p *Problem) bool {
		return slices.ContainsFunc([]string{JoinedFile, PlanFile, LinkFile}, func(name string) bool { return p.File == filepath.Join(c.JetStream.StoreDir, name) })
	})
}

// warnOfPlan adds a warning for a typo in the hub's plan. slip may be nil.
func (c *Config) warnOfPlan(file, key string, typo *input.Typo) {
	if typo != nil {
		c.Warnings = append(c.Warnings, &Problem{File: file, Key: key, What: typo.What(), Remedy: typo.Remedy() + " in the edge's plan at the hub"})
	}
}

// warnOfDenials adds a warning for each item of `link { deny }` that names what the hub sees, and so
// probably denies nothing.
func (c *Config) warnOfDenials(h *JoinedHub) {
	var prefixes []string
	for _, x := range h.Plan.Exports {
		prefixes = append(prefixes, x.Prefix+".")
	}
	for _, l := range h.Plan.Live {
		prefixes = append(prefixes, l.Prefix+".")
	}
	for _, d := range c.Link.Deny {
		what, meant := "", ""
		if i := slices.IndexFunc(prefixes, func(p string) bool { return strings.HasPrefix(d, p) }); i >= 0 {
			what, meant = "begins with the prefix that only the hub sees", d[len(prefixes[i]):]
		} else if bucket, ok := strings.CutPrefix(d, plan.BucketPrefix); ok && !strings.Contains(d, ".") {
			what, meant = "is a subject, not a bucket", "$KV."+bucket+".>"
		}
		if what != "" && !slices.Contains(c.Link.Deny, meant) {
			c.Warnings = append(c.Warnings, &Problem{File: h.File, Key: "link.deny", What: fmt.Sprintf("%q %s", d, what), Remedy: fmt.Sprintf("deny %q", meant)})
		}
	}
}

// warnOfOwnEntries adds a warning for each of the edge's own live entries that overlaps its `link { deny }`.
func (c *Config) warnOfOwnEntries(file string) {
	for _, l := range c.Link.Live {
		if c.Link.Overrules(l) {
			c.Warnings = append(c.Warnings, &Problem{
				File: file, Key: "link.deny", What: fmt.Sprintf("limits only the hub's plan, so the edge's own live entry %q carries denied subjects", l.String()),
				Remedy: "narrow that entry if they must not cross",
			})
		}
	}
}

// Joined reports whether the edge got its hub from `edge join`, and not from its configuration
// file. Only such an edge accepts plans from the hub.
func (c *Config) Joined() bool { return c.joined != nil }

// Own returns the exports and the link settings of the edge's own configuration, without those that
// come from its store.
func (c *Config) Own() ([]Export, *plan.Local) {
	if c.joined != nil {
		return c.joined.exports, &c.joined.link
	}
	return c.Exports, &c.Link
}

// Withholds is [plan.Local.Withholds] for a message that a capture stream would take on the subject to.
func (c *Config) Withholds(account string, to []byte, stored ...[]byte) bool {
	return c.DenyLimits(account, to) && c.Link.Withholds(stored...)
}

// DenyLimits reports whether the edge has `link { deny }`, and only the hub's plan exports the subject to.
func (c *Config) DenyLimits(account string, to []byte) bool {
	if len(c.Link.Deny) == 0 {
		return false
	}
	takes := func(e Export) bool {
		// to may be an export's own pattern, which an exception such as "a.*" must not hide.
		return cmp.Or(e.Account, accounts.Global) == account && e.SetAmong(c.Exports).Names(string(to))
	}
	own, _ := c.Own()
	return slices.ContainsFunc(c.Exports, takes) && !slices.ContainsFunc(own, takes)
}

// PlanUnknown reports whether the edge has joined a hub, but cannot read that hub's plan. The edge
// then must not treat the plan's exports or imports as removed.
func (c *Config) PlanUnknown() bool { return c.HubUnknown != "" || c.Joined() && c.Plan == nil }

// PlanRefusals returns the parts of the accepted plan that the edge does not apply.
func (c *Config) PlanRefusals() []plan.Refusal {
	if c.joined == nil {
		return nil
	}
	_, users := c.PlannedUsers()
	return slices.Concat(c.LinkSettings().Refused, c.joined.refused, users)
}
