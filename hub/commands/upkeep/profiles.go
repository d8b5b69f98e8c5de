package upkeep

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"petiole/hub/change"
	"petiole/hub/commands"
	"petiole/hub/devices"
	"petiole/internal/fleet"
	"petiole/internal/ops/admin"
)

// These admin commands take a [ProfileRequest], and return a list of [ProfileResult].
const (
	LabelCommand  = "label"
	PauseCommand  = "pause"
	ResumeCommand = "resume"
)

// ProfileRequest labels, pauses or resumes edges.
type ProfileRequest struct {
	Pattern string    `json:"pattern"` // as in [devices.Matcher]; a label needs a name
	Label   string    `json:"label,omitempty"`
	Until   time.Time `json:"until,omitzero"`
}

// ProfileResult is an edge's profile after a [ProfileRequest].
type ProfileResult struct {
	Name    string `json:"name"`
	Changed bool   `json:"changed"`
	fleet.Profile
}

func (s *Service) editProfiles(ctx context.Context, command string, request []byte) (any, error) {
	var req ProfileRequest
	switch err := cmp.Or(commands.Decode(request, &req), s.Scope.Sync(ctx)); {
	case err != nil:
		return nil, err
	case req.Label != "" && devices.CheckName(req.Label) != nil:
		return nil, commands.Usage("%.200q cannot be a label: use up to 128 bytes of printable characters", req.Label)
	case !req.Until.IsZero() && !req.Until.After(time.Now()):
		return nil, commands.Usage("--until %s has passed by the hub's clock: give a later time", req.Until.Format(time.DateTime))
	}
	names := s.knownNames()
	matches := devices.Matcher(req.Pattern, command == LabelCommand || slices.Contains(names, req.Pattern))
	if names = slices.DeleteFunc(names, func(name string) bool { return !matches(name) }); len(names) == 0 {
		return nil, fmt.Errorf("no edge matches %.128q: `hub edges` lists them all", req.Pattern)
	}
	event := devices.Event{By: admin.CallerOf(ctx), Command: command, Pattern: req.Pattern}
	changed, err := s.Registry.EditProfiles(names, event, func(p *fleet.Profile) {
		switch command {
		case LabelCommand:
			p.Label = req.Label
		case PauseCommand:
			p.Paused, p.Until = true, req.Until
		default:
			*p = fleet.Profile{Label: p.Label}
		}
	})
	var results []ProfileResult
	for _, name := range names {
		_, isChanged := slices.BinarySearch(changed, name)
		results = append(results, ProfileResult{name, isChanged, s.Registry.Profiles()[name].At(time.Now())})
	}
	return results, err
}

// knownNames returns the sorted names of the edges that are invited, or have linked.
func (s *Service) knownNames() (names []string) {
	for _, t := range s.Registry.Targets() {
		names = append(names, t.Name)
	}
	for _, edge := range change.ReportsByKey(s.Scope.Report().Edges) {
		names = append(names, edge.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
