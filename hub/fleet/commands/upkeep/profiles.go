package upkeep

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/node/ops/admin"
)

// These admin commands take a [ProfileRequest], and return a list of [ProfileResult].
const (
	LabelCommand  = "label"
	PauseCommand  = "pause"
	ResumeCommand = "resume"
)

// ProfileRequest labels, pauses or resumes edges.
type ProfileRequest struct {
	Pattern string    `json:"pattern"` // as in [registry.Matcher]; a label needs a name
	Label   string    `json:"label,omitempty"`
	From    time.Time `json:"from,omitzero"`
	Until   time.Time `json:"until,omitzero"`
	Close   *string   `json:"close,omitempty"` // the reason for which a pause closes time
}

// checkPause returns an error unless the times and the reason make a pause.
func (r *ProfileRequest) checkPause(now time.Time) error {
	switch {
	case !r.Until.IsZero() && !r.Until.After(now):
		return commands.Usage("--until %s has passed by the hub's clock: give a later time", r.Until.Format(time.DateTime))
	case !r.Until.IsZero() && !r.Until.After(r.From):
		return commands.Usage("--until %s is not after --from: give a later time. A duration counts from now", r.Until.Format(time.DateTime))
	case r.Close == nil:
		return nil
	case r.Until.IsZero():
		return commands.Usage("--close needs --until, so that a forgotten pause does not close time for ever")
	}
	return commands.CheckReason(*r.Close)
}

// pause returns the profile with the requested pause in place of its own. named says that the pattern is an edge's name.
func (r *ProfileRequest) pause(p fleet.Profile, by admin.Caller, now time.Time, named bool) fleet.Profile {
	p = fleet.Profile{Label: p.Label, Paused: !r.From.After(now), From: r.From, Until: r.Until}
	if !named {
		p.Pattern = r.Pattern
	}
	if r.Close == nil {
		return p
	}
	p.Signed = fleet.SignOff{By: by.Login(), At: now, Reason: *r.Close}
	if p.From.IsZero() && !named { // without a start it would sign the outages of edges that the caller has not looked at
		p.From = now
	}
	return p
}

// Conflict says what a pattern has done about an edge's earlier pause, because an edge has only one.
type Conflict struct {
	// Kept says that the earlier pause stays, and Unmet that it does not cover the requested one.
	Kept  bool `json:"kept,omitempty"`
	Unmet bool `json:"unmet,omitempty"`
	// Ended describes the earlier pause if some of it is lost.
	Ended string `json:"ended,omitempty"`
}

// choosePause decides between an edge's present pause and a requested one. A pattern cuts short only its own.
func choosePause(present, requested fleet.Profile, now time.Time) (fleet.Profile, Conflict) {
	switch {
	case requested.Pattern == "", requested.Covers(present, now):
		return requested, Conflict{}
	case requested.Pattern == present.Pattern:
		return requested, Conflict{Ended: present.PauseText()}
	}
	return present, Conflict{Kept: true, Unmet: !present.Covers(requested, now)}
}

// resume returns the profile without a pause. One that runs stays with an end, because the edge's rest goes on from there.
func resume(p fleet.Profile, now time.Time) fleet.Profile {
	if !p.Paused {
		return fleet.Profile{Label: p.Label}
	}
	p.Until = now
	return p
}

// ProfileResult is an edge's profile after a [ProfileRequest].
type ProfileResult struct {
	Name    string `json:"name"`
	Changed bool   `json:"changed"`
	fleet.Profile
	Conflict
	// ClosesFrom is from when a signed pause closes the edge's time.
	ClosesFrom time.Time `json:"closes_from,omitzero"`
	// StaysOpen says that a signed pause closes nothing, because the edge is a site with edges.
	StaysOpen bool `json:"stays_open,omitempty"`
}

// describeSignOff says what the result's pause signs. e is the edge's report, or nil.
func (r *ProfileResult) describeSignOff(e *fleet.Edge) {
	switch {
	case r.Signed.Reason == "":
	case e != nil && e.HasEdges():
		r.StaysOpen = true
	case e != nil && r.From.IsZero():
		r.ClosesFrom = cmp.Or(e.WaitsSince(), r.Start())
	default:
		r.ClosesFrom = r.Start()
	}
}

func (s *Service) editProfiles(ctx context.Context, command string, request []byte) (any, error) {
	var req ProfileRequest
	switch err := cmp.Or(commands.Decode(request, &req), req.checkPause(time.Now()), s.Scope.Sync(ctx)); {
	case err != nil:
		return nil, err
	case req.Label != "" && registry.CheckName(req.Label) != nil:
		return nil, commands.Usage("%.200q cannot be a label: use up to 128 bytes of printable characters", req.Label)
	}
	reports := s.reportsByName()
	names := s.knownNames(reports)
	named := slices.Contains(names, req.Pattern)
	matches := registry.Matcher(req.Pattern, command == LabelCommand || named)
	names = slices.DeleteFunc(names, func(name string) bool { return !matches(name) })
	if len(names) == 0 {
		return nil, fmt.Errorf("no edge matches %.128q: `hub edges` lists them all", req.Pattern)
	}
	event := registry.Event{By: admin.CallerOf(ctx), Command: command, Pattern: req.Pattern}
	conflicts := map[string]Conflict{}
	changed, err := s.Registry.EditProfiles(names, event, func(name string, p *fleet.Profile, now time.Time) {
		switch command {
		case LabelCommand:
			p.Label = req.Label
		case PauseCommand:
			*p, conflicts[name] = choosePause(*p, req.pause(*p, event.By, now, named), now)
		default:
			if !named && p.Pattern != req.Pattern {
				conflicts[name] = Conflict{Ended: p.PauseText()}
			}
			*p = resume(*p, now)
		}
	})
	var results []ProfileResult
	for _, name := range names {
		_, isChanged := slices.BinarySearch(changed, name)
		r := ProfileResult{
			Name: name, Changed: isChanged, Profile: s.Registry.Profiles()[name].At(time.Now()),
			Conflict: conflicts[name],
		}
		r.describeSignOff(reports[name])
		results = append(results, r)
	}
	return results, err
}

// reportsByName returns the report of each edge that has linked. Of several computers, it has the one that was seen last.
func (s *Service) reportsByName() map[string]*fleet.Edge {
	reports := map[string]*fleet.Edge{}
	for _, e := range change.ReportsByKey(s.Scope.Report().Edges) {
		if other := reports[e.Name]; other == nil || e.Seen.After(other.Seen) {
			reports[e.Name] = e
		}
	}
	return reports
}

// knownNames returns the sorted names of the edges that are invited, or have linked.
func (s *Service) knownNames(reports map[string]*fleet.Edge) (names []string) {
	for _, t := range s.Registry.Targets() {
		names = append(names, t.Name)
	}
	names = slices.AppendSeq(names, maps.Keys(reports))
	slices.Sort(names)
	return slices.Compact(names)
}
