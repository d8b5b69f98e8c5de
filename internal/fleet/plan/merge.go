package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
)

// Consent says whether an edge applies a changed plan from the hub at once, or waits for its
// owner's approval.
type Consent string

// The values of `link { plan }`. The zero value means that the key is not set.
const (
	Accept Consent = "accept" // the edge applies a changed plan at once
	Ask    Consent = "ask"    // the edge waits until its owner runs `edge plan accept`
)

// Local is what an edge's own configuration says about its link: the keys live, imports and link.
type Local struct {
	Live    []Live
	Imports []Import
	// Account is the edge account that has the live subjects, the imports and the plan's exports.
	// Empty is the global account.
	Account string
	Deny    []string // subjects or globs that no entry of a plan may touch
	Plan    Consent
	// Manage and HubAPI override the fields of the same name in the hub's [Plan], unless they are
	// nil.
	Manage, HubAPI *bool
	Budget         Budget
	// Transport is "quic" or "tcp" to use only that one. Proxy is the URL of a proxy, and may
	// contain a password.
	Transport, Proxy string
	// KeepAlive is the time between the pings of an idle link. With 0 the edge learns it.
	KeepAlive time.Duration
	// Linger is how long exports collect messages before they send them. OwnLinger says that the edge's
	// file sets it, perhaps to 0. Otherwise package config fills in the plan's value.
	Linger    time.Duration
	OwnLinger bool
	// HasRemote says that the account joins a nats-server as a leaf node. That excludes live entries.
	HasRemote bool
	// Cluster is nil unless the link is that of a clustered site.
	Cluster *Cluster
	// Logs and Upgrades are the owner's consent, which no plan can give. Upgrades lists the public
	// keys whose releases the edge may run. Both are nil unless they are set.
	Logs     *bool
	Upgrades []string
	// Clients is the owner's consent to the plan's users. Every port then demands a login.
	Clients bool
}

// SharesLogs reports whether the hub may read the edge's log.
func (l *Local) SharesLogs() bool { return l.Logs != nil && *l.Logs }

// UsesDomains reports whether the edge's own configuration switches manage or hub_api on.
func (l *Local) UsesDomains() bool {
	return l.Manage != nil && *l.Manage || l.HubAPI != nil && *l.HubAPI
}

// Settings is the result of merging an edge's own configuration with the hub's plan; the link runs
// with it. It is immutable.
type Settings struct {
	Account string   // the edge account that the link serves; empty is the global account
	Live    []Live   // the edge's own live entries, then the plan's; no two conflict
	Imports []Import // the edge's own imports, then the plan's; no two conflict
	// Mirrors has the imports of a cluster instead. They are replicated, and take no writes.
	Mirrors []Import
	// Exports are the plan's exports that the edge permits. Package config merges them with the
	// edge's own.
	Exports        []Export
	Manage, HubAPI bool
	Budget         Budget    // the lower of the edge's and the plan's value, for each limit
	OwnMonthly     bool      // the monthly budget is the edge's value
	Refused        []Refusal // the parts of the plan that are not applied
	// PlannedLive and PlannedManage are the parts of Live and Manage that only the plan sets.
	PlannedLive   []Live
	PlannedManage bool
	// Approved names the plan's imports if the edge's owner approves each plan.
	Approved []string
	// Unrestricted means that the edge applies any live entry of a plan, without asking.
	Unrestricted bool
	HasRemote    bool // as in [Local]
	// PlanUnknown means that the hub's plan cannot be read. An import that is not listed may be part of it.
	PlanUnknown bool

	// These fields are set only if the edge has `link { deny }`.
	denier *Local   // has only Deny and Imports
	denied []Import // the plan's imports that it forbids
}

// Refusal names a part of a plan that the edge does not apply.
type Refusal struct {
	Entry  string `json:"entry"` // such as "up hr.>", "import JOBS", "export pos.>=SALES" or "manage"
	Reason string `json:"reason"`
	// Unsupported says that a cluster cannot run the entry. Other refusals are the owner's choice.
	Unsupported bool `json:"unsupported,omitempty"`
}

// IsImportOf reports whether the refused entry is an import of the hub's stream of that name.
func (r Refusal) IsImportOf(stream string) bool {
	entry, ok := strings.CutPrefix(r.Entry, "import ")
	return ok && ParseImport(entry).Stream == stream
}

// Merge combines an edge's own configuration with a valid plan from the hub, which may be nil.
// Where the two conflict, the edge's configuration wins.
func Merge(own *Local, p *Plan) *Settings {
	s := &Settings{Account: own.Account, Live: slices.Clone(own.Live), Imports: slices.Clone(own.Imports), HasRemote: own.HasRemote}
	if p == nil {
		p = &Plan{}
	}
	s.Budget = own.Budget.Within(p.Budget)
	s.OwnMonthly = own.Budget.Monthly > 0 && own.Budget.Monthly == s.Budget.Monthly
	s.Unrestricted = own.Plan == Accept && len(own.Deny) == 0 && !own.HasRemote && own.Cluster == nil
	permitted := func(entry, reason string) bool { return s.passes(Refusal{Entry: entry, Reason: reason}) }
	supported := func(entry, reason string) bool { return s.passes(Refusal{entry, reason, true}) }
	for _, l := range p.Live {
		if !supported(l.String(), own.Cluster.refusesLive(l)) {
			continue
		}
		if own.HasRemote {
			permitted(l.String(), "the edge's account has a remote in `leafnodes`, so messages could circle or arrive twice")
			continue
		}
		if !slices.Contains(own.Live, l) && permitted(l.String(), own.denies(l.Subject(), Overlaps)) && permitted(l.String(), cmp.Or(conflict(l, own.Live), own.doubles(l))) {
			s.Live, s.PlannedLive = append(s.Live, l), append(s.PlannedLive, l)
		}
	}
	for _, i := range p.Imports {
		name := "import " + i.String()
		switch {
		case slices.Contains(own.Imports, i), !supported(name, own.Cluster.refusesImport(i)):
		case own.Cluster != nil:
			s.Mirrors = append(s.Mirrors, i)
		case !permitted(name, own.deniesImport(i)):
			s.denied = append(s.denied, i)
		case permitted(name, conflict(i, own.Imports)):
			s.Imports = append(s.Imports, i)
			if own.Plan != Accept {
				s.Approved = append(s.Approved, i.Stream)
			}
		}
	}
	if len(own.Deny) > 0 {
		s.denier = &Local{Deny: own.Deny, Imports: own.Imports}
	}
	for _, x := range p.Exports {
		if p.SendsReceipts(x) { // they say only what has become of the hub's own messages, so `deny` does not apply
			if own.Cluster == nil {
				s.Exports = append(s.Exports, x)
			}
			continue
		}
		if name := "export " + x.String(); permitted(name, own.deniesExport(x)) && supported(name, own.Cluster.refusesExport(x)) {
			s.Exports = append(s.Exports, x)
		}
	}
	choose := func(key string, local *bool, planned bool) bool {
		if local == nil {
			return planned && supported(key, own.Cluster.refusesAPI(key))
		}
		if planned && !*local {
			permitted(key, "the edge has `link { "+key+": false }`")
		}
		return *local
	}
	s.Manage, s.HubAPI = choose("manage", own.Manage, p.Manage), choose("hub_api", own.HubAPI, p.HubAPI)
	if s.Manage && own.Manage == nil && len(own.Deny) > 0 {
		s.Manage = permitted("manage", "the edge has `link { deny }`, and manage would open all its streams")
	}
	if p.Linger != "" && own.OwnLinger && own.Linger != p.Linger.Value() {
		permitted("linger "+string(p.Linger), fmt.Sprintf("the edge has its own `link { linger: %q }`", own.Linger))
	}
	s.PlannedManage = s.Manage && own.Manage == nil
	return s
}

// Copied returns the imports, in whichever form they are kept.
func (s *Settings) Copied() []Import {
	if len(s.Mirrors) > 0 {
		return s.Mirrors
	}
	return s.Imports
}

// passes reports whether r has no reason. Otherwise it records the refusal.
func (s *Settings) passes(r Refusal) bool {
	if r.Reason != "" {
		s.Refused = append(s.Refused, r)
	}
	return r.Reason == ""
}

// Denies returns why the edge's import of that name must not carry the subjects of pattern, or "". A stream's
// name does not bind the hub, so the edge checks the subjects that it really has.
func (s *Settings) Denies(stream, pattern string) string {
	if s.denier == nil || slices.ContainsFunc(s.denier.Imports, ImportNamed(stream)) {
		return ""
	}
	return s.denier.denies(pattern, subject.Overlaps)
}

// Withholds is [Local.Withholds] for a message that would cross by the live entry l.
func (s *Settings) Withholds(l Live, stored ...[]byte) bool {
	return s.denier != nil && s.denier.Withholds(stored...) && slices.Contains(s.PlannedLive, l)
}

// Limits reports whether the edge has `link { deny }`, and only the plan has the live entry l.
func (s *Settings) Limits(l Live) bool { return s.denier != nil && slices.Contains(s.PlannedLive, l) }

// LimitsWrite is like Limits, for the import that takes the writes to subj.
func (s *Settings) LimitsWrite(subj []byte) bool {
	return s.denier != nil && slices.ContainsFunc(s.Imports, func(i Import) bool {
		return !slices.Contains(s.denier.Imports, i) && subject.Matches(i.Bound(), subj)
	})
}

// Withholds reports whether Deny keeps a stored message from the plan's entries. A consumer or a republish
// passes such a message on under another subject, which the merge cannot foresee. stored lists the subjects
// that the message shows; some may be empty.
func (own *Local) Withholds(stored ...[]byte) bool {
	return slices.ContainsFunc(stored, func(subj []byte) bool {
		return len(subj) > 0 && own.denies(string(subj), subject.Overlaps) != ""
	})
}

// Overrules reports whether the edge's own live entry l carries subjects of Deny, which limits only plans.
func (own *Local) Overrules(l Live) bool { return own.denies(l.Subject(), Overlaps) != "" }

// Refuses reports whether the plan has an import of that name that the edge's owner denies.
func (s *Settings) Refuses(stream string) bool {
	return slices.ContainsFunc(s.denied, ImportNamed(stream))
}

// Retained returns the entry by which an existing import continues, if the edge has refused the plan's
// edit of it. The edge's stream copies the hub's stream origin, and filter selects its subjects.
func (s *Settings) Retained(stream, origin, filter string) (Import, bool) {
	named := ImportNamed(stream)
	i := slices.IndexFunc(s.denied, named)
	if i < 0 || slices.ContainsFunc(s.Imports, named) {
		return Import{}, false
	}
	im := s.denied[i]
	im.Stream, im.Filter = origin, filter
	im.SetName(stream)
	if bucket, ok := strings.CutPrefix(stream, BucketPrefix); ok {
		im.Filter = strings.TrimPrefix(filter, "$KV."+bucket+".")
	}
	return im, s.denier.deniesImport(im) == ""
}

// conflict returns a text that names the edge's own entry with which the plan's entry e conflicts,
// or "" if there is none.
func conflict[E Entry[E]](e E, own []E) string {
	if i := slices.IndexFunc(own, e.Conflicts); i >= 0 {
		return fmt.Sprintf("the edge's own configuration has %q, which takes precedence", own[i].String())
	}
	return ""
}

// denies returns the reason why Deny forbids the pattern, or "".
func (own *Local) denies(pattern string, overlaps func(pattern, denied string) bool) string {
	for _, d := range own.Deny {
		if slices.ContainsFunc(readings(d, pattern), func(s string) bool { return overlaps(pattern, s) }) {
			return fmt.Sprintf("it may carry %q, which the edge's `link { deny }` forbids", d)
		}
	}
	return ""
}

// readings returns the subjects that stand for an item of Deny when it is compared with pattern.
func readings(item, pattern string) []string {
	if IsGlob(item) {
		return globReadings(item, pattern)
	}
	return []string{item}
}

// deniesImport returns the reason why Deny forbids the import's subjects at either end, or "".
func (own *Local) deniesImport(i Import) string {
	atHub := own.denies(i.Bound(), subject.Overlaps)
	atEdge := own.denies(i.AtEdge().Bound(), subject.Overlaps)
	return cmp.Or(atHub, atEdge, own.deniesOrders(i))
}

// deniesOrders returns the reason why Deny forbids every order of an import, or "". If it forbids only some, the edge
// offers the others.
func (own *Local) deniesOrders(i Import) string {
	if !i.HasOrders() || i.PassesOrders() {
		return ""
	}
	pattern, _, _ := i.Orders.Pattern()
	return own.denies(pattern, subject.Subset)
}

// deniesExport returns the reason why Deny forbids the export, or "". If Deny has any entry, it
// forbids every export of a whole stream, because that stream could get any subject later, by an
// update or from a source. It also forbids exports of inboxes, which get the replies to requests on
// any subject, and the messages that clients read from any stream.
func (own *Local) deniesExport(x Export) string {
	if x.Stream != "" {
		if reason := own.denies(">", subject.Overlaps); reason != "" {
			return reason + "; export subjects instead of a stream"
		}
	}
	for _, s := range x.Subjects {
		overlaps := Overlaps
		if strings.HasPrefix(s, "_") {
			s, overlaps = ">", subject.Overlaps
		}
		if reason := own.denies(s, overlaps); reason != "" {
			return reason
		}
	}
	return ""
}
