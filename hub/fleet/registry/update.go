package registry

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
)

// Update describes a change of the rights of several edges.
type Update struct {
	// Pattern is an edge's name. If no edge has exactly that name, it is a pattern in which "*"
	// matches any characters.
	Pattern string
	// Edit returns an edge's new rights. It is called again if another node has changed the registry.
	Edit func(Target) (Rights, error)
	// Skip reports whether an edge keeps its rights instead of getting the next ones. The invitation for its
	// replacement then keeps them too. Skip may be nil.
	Skip func(t Target, next *Rights, secrets logins.Secrets) bool
	// Renew updates the modification time of the edges' plans (their configurations) even if the
	// plans are unchanged. That makes an edge accept its plan from a hub that was restored from a
	// backup.
	Renew bool
	// Behind reports whether an edge runs a newer plan than the registry's, as after a restore of the hub.
	// Without Renew its plan keeps its time, so that the edge goes on refusing it. Behind may be nil.
	Behind func(Target) bool
	// Disputed reports whether edges have other passwords from a secret than the stored one gives. [Registry.Apply]
	// then takes the secret's file in its place. Disputed may be nil.
	Disputed func(secret string, targets []Target) bool
	// Running has the plans that offline edges surely run, by device key.
	Running map[string]*plan.Plan
	// UniqueToken makes the update fail if the placeholder {name} would expand to the same subject
	// token for two edges of one account, as in [Request].
	UniqueToken bool
	// SpelledPrefix says that the operator has spelled out the prefix of the new entries. Such a prefix
	// may lie within another edge's.
	SpelledPrefix bool
	Secrets       map[string]string // for [Registry.Apply]: the texts of the secrets that have a file, by name
	TakeWeak      bool              // for [Registry.Apply]: a new secret may be weak
	Hours         []hours.Entry     // for [Registry.Apply]
	Review        Review
	By            admin.Caller // for the history
}

// Target is what an [Update] can change: an edge that has joined and is not revoked, or an open
// invitation.
type Target struct {
	Name string `json:"name"`
	Key  string `json:"edge_id,omitempty"` // public device key; empty for an invitation
	Rights

	hash string // the hash of the invitation's secret; empty for a joined edge
}

// Updated describes what an [Update] has done to one target.
type Updated struct {
	Target         // the edge or invitation, with its new rights
	Before  Rights // the previous rights
	Changed bool
	Skipped bool // see [Update.Skip]
	// Corrected names the target's secrets that the update replaces; see [Update.Disputed].
	Corrected []string
}

// Changes describes the update in lines.
func (u *Updated) Changes() []string {
	lines := u.ChangesFrom(&u.Before)
	for _, name := range u.Clients.Removed() {
		lines = append(lines, "its group has removed user "+name+", who now stays out also if its file has that user")
	}
	for _, name := range u.Corrected {
		lines = append(lines, "the passwords of "+name+" now come from the given file")
	}
	return lines
}

// Update changes all matching edges and open invitations, or none. It returns them sorted by name.
func (r *Registry) Update(u Update) ([]Updated, error) {
	var p *Proposal
	err := r.change(func(s *state, now time.Time) ([]Entry, error) {
		p = &Proposal{Time: now, Targets: s.targets(now), Secrets: s.secrets}
		chosen := matching(p.Targets, u.Pattern)
		if len(chosen) == 0 {
			return nil, fmt.Errorf("no invited edge and no open invitation matches %q: `hub edges` lists them; an edge with a login has its settings in its own file", u.Pattern)
		}
		event := Event{By: u.By, Command: "set", Pattern: u.Pattern}
		if u.Renew {
			event.Command = "set --force"
		}
		return r.update(s, &u, p, chosen, event, s.fleet.applied())
	})
	if err != nil {
		return nil, err
	}
	return p.Updates, nil
}

// Apply is [Registry.Update] for all edges and open invitations. It stores the groups and the new secrets
// in the same change.
func (r *Registry) Apply(groups []Group, u Update) error {
	return r.change(func(s *state, now time.Time) ([]Entry, error) {
		targets := s.targets(now)
		secrets, err := s.addSecrets(groups, &u, targets)
		if err != nil {
			return nil, err
		}
		p := &Proposal{Time: now, Targets: targets, Secrets: applySecrets(s.secrets, secrets)}
		if err := checkSoleLines(p.Secrets, groups); err != nil {
			return nil, err
		}
		u := u // the change may be repeated
		u.Edit = s.withRemovals(u.Edit, groups, targets)
		file := storedGroups{Groups: groups, Hours: storedHours{Entries: u.Hours}}
		changes, err := r.update(s, &u, p, p.Targets, Event{By: u.By, Command: "apply"}, file)
		return append(changes, secrets...), err
	})
}

// update edits the chosen targets, and adds them to p. It returns the changes that store them and the
// groups, with their event, their risky changes and the step that undoes them.
func (r *Registry) update(s *state, u *Update, p *Proposal, chosen []Target, event Event, file storedGroups) (changes []Entry, _ error) {
	tokens, neighbors, skipped := tokensOf(p.Targets), r.neighbors(p.Targets), map[string]bool{}
	for _, t := range chosen {
		next, err := u.Edit(t)
		if err == nil {
			err = r.checkEdit(u, &t, &next, tokens, neighbors)
		}
		if err != nil {
			return nil, fmt.Errorf("edge %q: %w", t.Name, err)
		}
		if skipped[t.Name] || u.Skip != nil && u.Skip(t, &next, p.Secrets) {
			p.Updates, skipped[t.Name] = append(p.Updates, Updated{Target: t, Before: t.Rights, Skipped: true}), true
			continue
		}
		corrected := s.correctedSecrets(p.Secrets, next.Clients)
		differs := !next.Same(&t.Plan) || len(next.Clients.Removed()) > 0
		if u.Renew || differs && (u.Behind == nil || !u.Behind(t)) {
			if joined := s.devices.get(t.Name).Joined; t.Key != "" && next.Changed.Before(joined) { // Device.Outdated compares the two
				next.Changed = joined.UTC().Truncate(time.Millisecond)
			}
			next.Touch(p.Time)
		} else if len(corrected) > 0 {
			next.Touch(next.Changed) // the plan is sent again, but stays older than an edge's newer one
		}
		result := Updated{Target: t, Before: t.Rights, Changed: !next.equal(&t.Rights), Corrected: corrected}
		result.Rights = next
		p.Updates = append(p.Updates, result)
		if result.Changed {
			event.add(t.Name, result.Changes()...)
			changes = append(changes, s.store(result.Target, p.Time))
			changes = append(changes, s.storeRemovals(u, &result)...)
		}
	}
	if err := checkSecrets(p.Secrets, file.Groups, p.Updates); err != nil {
		return nil, err
	}
	file.Hours = s.fleet.hours.after(file.Hours.Entries, u.By, p.Time)
	newHours := !SameHours(file.Hours.Entries, s.fleet.hours.Entries)
	regrouped := !SameGroups(file.Groups, s.fleet.groups) || file.Defaults != s.fleet.defaults || newHours
	if regrouped {
		event.Changes = []string{fmt.Sprintf("groups stored: %d", len(file.Groups))}
		if newHours {
			event.Changes = append(append(event.Changes, "hours changed"), plan.Changes(s.fleet.hours.lines(), file.Hours.lines())...)
		}
		file.Laggards = s.laggardsAfter(&event, file.Groups, p)
		file.Removed = s.removalsAfter(file.Groups, p.Targets)
		changes = append(changes, Entry{groupsKey, pack(file)})
	}
	p.NextGroups, p.NextHours = file.Groups, file.Hours.Entries
	riskyChanges, err := s.review(u.Review, p)
	if err != nil || len(changes) == 0 {
		return nil, err
	}
	if p.Undoes == nil {
		changes = append(changes, s.saveStep(p, event, regrouped)...)
	}
	return slices.Concat(changes, riskyChanges, s.record(p.Time, event)), nil
}

// checkEdit returns an error if a target's next rights do not fit the cluster or the other edges.
func (r *Registry) checkEdit(u *Update, t *Target, next *Rights, tokens tokens, neighbors *neighbors) error {
	err := r.fieldsReady(next)
	if err == nil && (u.UniqueToken || next.UsesToken(t.Name) && !t.UsesToken(t.Name)) {
		err = tokens.check(t.Name, next, true)
	}
	if next.Token != t.Token {
		tokens.add(&Target{Name: t.Name, Rights: *next})
	}
	if added := addedLive(t.Live, next.Live); err == nil && !u.SpelledPrefix && len(added) > 0 {
		err = neighbors.check(next.claim(t.Name), added)
	}
	return err
}

// store returns the change that gives an edge or an invitation the rights in t.
func (s *state) store(t Target, now time.Time) Entry {
	if t.hash != "" {
		i := s.invitations.get(t.hash)
		i.Rights = t.Rights
		return entry(invitationKey+t.hash, i)
	}
	d := s.devices.get(t.Name)
	d.Backlogs = plan.BacklogsAfter(d.Backlogs, d.Exports, t.Exports, now)
	d.Rights = t.Rights
	return entry(deviceKey+t.Name, d)
}

// addedLive returns the entries of after that carry other subjects than those of before.
func addedLive(before, after []plan.Live) []plan.Live {
	return slices.DeleteFunc(slices.Clone(after), func(l plan.Live) bool {
		return slices.ContainsFunc(before, func(b plan.Live) bool { return b.String() == l.String() && b.Prefix == l.Prefix })
	})
}

// Target returns the edge with that name, or else its open invitation.
func (r *Registry) Target(name string) (Target, bool) {
	for _, t := range r.state.Load().targets(r.now()) {
		if t.Name == name {
			return t, true
		}
	}
	return Target{}, false
}

// Targets returns all edges that are not revoked, and all open invitations.
func (r *Registry) Targets() []Target { return r.state.Load().targets(r.now()) }

// targets returns all edges and open invitations that can be updated, sorted by name. A device
// comes before the invitation for its replacement.
func (s *state) targets(now time.Time) (list []Target) {
	for name, d := range s.devices.all() {
		if d.Revoked.IsZero() {
			list = append(list, Target{Name: name, Key: d.Key, Rights: d.Rights})
		}
	}
	for _, hashes := range s.unused.all() {
		for _, hash := range hashes {
			if i := s.invitations.get(hash); now.Before(i.Expires) {
				list = append(list, Target{Name: i.Name, Rights: i.Rights, hash: hash})
			}
		}
	}
	slices.SortFunc(list, func(a, b Target) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.hash, b.hash)) })
	return list
}

func matching(all []Target, pattern string) []Target {
	matches := Matcher(pattern, slices.ContainsFunc(all, func(t Target) bool { return t.Name == pattern }))
	return slices.DeleteFunc(slices.Clone(all), func(t Target) bool { return !matches(t.Name) })
}

// Matcher returns the test for a pattern of names. A * stands for any text, unless an edge has exactly that name.
func Matcher(pattern string, isName bool) func(name string) bool {
	expr := regexp.QuoteMeta(strings.ToValidUTF8(pattern, "\ufffd"))
	if !isName {
		expr = strings.ReplaceAll(expr, `\*`, ".*")
	}
	re, err := regexp.Compile("^" + expr + "$")
	return func(name string) bool { return err == nil && re.MatchString(name) }
}

// equal reports whether r and other have the same encoding.
func (r *Rights) equal(other *Rights) bool {
	return bytes.Equal(entry("", r).Value, entry("", other).Value)
}

// Outdated reports whether the edge would lack part of its configuration (plan) if it runs an older
// version. Such an edge receives only exports, and only when it joins.
func (d *Device) Outdated() bool { return !d.OnlyExports() || d.Changed.After(d.Joined) }

// newInvitations returns the changes that create invitations, and their secrets. The history
// lists them under command.
func (r *Registry) newInvitations(s *state, now time.Time, command string, requests ...Request) (changes []Entry, made []Invited, err error) {
	all := s.targets(now)
	taken, neighbors := tokensOf(all), r.neighbors(all)
	changes = s.forget(now)
	event, p := Event{Command: command}, &Proposal{Time: now, Targets: all, NextGroups: s.fleet.groups, NextHours: s.fleet.hours.Entries}
	var review Review
	for _, req := range requests {
		former, claim := s.devices.get(req.Name), req.claim(req.Name)
		if err == nil {
			err = r.fieldsReady(&req.Rights)
		}
		t := &Target{Name: req.Name, Rights: req.Rights}
		if err == nil {
			err = taken.check(req.Name, &req.Rights, req.UniqueToken || req.UsesToken(req.Name))
		}
		// While an edge was revoked, its neighbors may have got entries within its own.
		readmitted := !former.Revoked.IsZero() && req.Same(&former.Plan)
		if err == nil && (req.UniqueToken || readmitted) {
			err = neighbors.check(claim, req.Live)
		}
		taken.add(t)
		neighbors.add(claim)
		if err != nil {
			return nil, nil, err
		}
		req.Changed = former.Changed
		req.Touch(now)
		i := Invited{req.Name, invite.NewSecret(), now.Add(req.Valid)}
		made = append(made, i)
		event.By, review = req.By, req.Review
		p.Updates = append(p.Updates, Updated{Target: *t, Before: former.Rights, Changed: true})
		event.add(req.Name, s.describe(&req, now)...)
		changes = append(changes, s.invite(invite.Hash(i.Secret.String()), Invitation{Name: req.Name, Rights: req.Rights, Made: now, Expires: i.Expires, Unlinked: req.Unlinked, Retirement: req.Retirement})...)
	}
	riskyChanges, err := s.review(review, p)
	return slices.Concat(changes, riskyChanges, s.record(now, event)), made, err
}
