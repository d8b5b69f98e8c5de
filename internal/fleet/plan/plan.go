// Package plan describes what crosses an edge's link: live subjects, imports and exports, and the
// rights that they need at the hub. It is pure: edge, hub and the command line share its rules.
//
// A [Plan] comes from the hub, and [Local] from the edge's own configuration. [Merge] turns both
// into the [Settings] that the edge runs with. The hub checks each edge against its [Rights].
package plan

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/fleet/logins"
)

// Limits of a plan, and of an edge's own configuration.
const (
	MaxEntries = 256      // limit on the number of live entries; imports and exports each have the same limit
	MaxSubject = 255      // bytes of a subject, prefix or filter
	MaxSize    = 48 << 10 // bytes of a plan's JSON, which has to fit into one control frame
)

// Plan holds the settings that a hub gives to an invited edge. Treat a shared Plan as immutable.
type Plan struct {
	Exports []Export `json:"exports,omitempty"`
	Imports []Import `json:"imports,omitempty"`
	Live    []Live   `json:"live,omitempty"`
	Manage  bool     `json:"manage,omitempty"`  // the hub's clients may use the edge's JetStream API
	HubAPI  bool     `json:"hub_api,omitempty"` // the edge's clients may use the hub's JetStream API
	Budget  Budget   `json:"budget,omitzero"`
	Linger  Duration `json:"linger,omitempty"` // see [Local]
	// Clients has the users of the edge's clients. It may be larger than the rest, so it travels beside it.
	Clients *logins.Set `json:"clients,omitempty"`
	// Changed is the time of the last change. It increases with every change, even if the clock
	// goes back; see [Plan.Touch].
	Changed time.Time `json:"changed,omitzero"`
}

// Touch sets Changed to now. If the clock has gone back, it sets Changed to just after its previous
// value.
func (p *Plan) Touch(now time.Time) {
	now = now.UTC().Truncate(time.Millisecond)
	if !now.After(p.Changed) {
		now = p.Changed.Add(time.Millisecond)
	}
	p.Changed = now
}

// OnlyExports reports whether the plan has nothing but exports without a priority, schedule or rule.
// Those also reach an edge that takes no plans.
func (p *Plan) OnlyExports() bool {
	return len(p.Imports) == 0 && len(p.Live) == 0 && !p.Manage && !p.HubAPI && p.Budget == Budget{} && p.Linger == "" && p.Clients == nil &&
		!slices.ContainsFunc(p.Exports, Export.needsPlan)
}

// needsPlan reports whether the export has a setting that only a plan can carry. Every new one is such.
func (x Export) needsPlan() bool {
	return firstGiven(&x.ExportSettings, func(o Option) bool { return !o.Planless }) != "" || len(x.Except) > 0 || x.Set().Yields()
}

// Validate checks each entry, and that no two entries conflict. Call [Plan.Expand] first.
func (p *Plan) Validate() error {
	if err := errors.Join(validate("export", p.Exports), validate("import", p.Imports), validate("live entry", p.Live), p.Budget.Validate(), p.validateLinger()); err != nil {
		return err
	}
	for _, i := range p.Imports {
		for _, x := range p.Exports {
			if x.Stream == i.Name() {
				return fmt.Errorf("stream %q is both imported and exported; an import cannot be exported", i.Name())
			}
		}
	}
	if err := CheckDeliveries(p.Imports, p.Live...); err != nil {
		return err
	}
	if err := p.validateOrders(); err != nil {
		return err
	}
	if err := p.Clients.Validate(); err != nil {
		return fmt.Errorf("clients: %w", err)
	}
	if len(p.Encode()) > MaxSize {
		return errTooLarge
	}
	return p.validateRules()
}

// Entry is a live entry, an import or an export.
type Entry[E any] interface {
	fmt.Stringer
	Validate() error
	Conflicts(E) bool
}

// validate returns the first error in a list of entries.
func validate[E Entry[E]](kind string, list []E) error {
	if len(list) > MaxEntries {
		return fmt.Errorf("%d entries of the kind %q are more than %d; use fewer, with wildcards", len(list), kind, MaxEntries)
	}
	for i, e := range list {
		if err := e.Validate(); err != nil {
			return fmt.Errorf("%s %.300q: %w", kind, e.String(), err)
		}
		for _, earlier := range list[:i] {
			if e.Conflicts(earlier) {
				return fmt.Errorf("%s %q overlaps %q%s; keep one of them", kind, e.String(), earlier.String(), ConflictCause(e, earlier))
			}
		}
	}
	return nil
}

// ValidateLive checks a list of live entries, such as the one that an edge announces.
func ValidateLive(list []Live) error { return validate("live entry", list) }

// ValidateImports checks a list of imports.
func ValidateImports(list []Import) error { return validate("import", list) }

// Priority orders the traffic on a link. The zero value is normal.
type Priority string

// The priorities.
const (
	Normal Priority = ""
	High   Priority = "high"
	Low    Priority = "low"
)

// ParsePriority parses "high", "normal" or "low".
func ParsePriority(text string) (Priority, error) {
	p := Priority(strings.ToLower(text))
	if p == "normal" {
		return Normal, nil
	}
	return p, p.validate()
}

func (p Priority) validate() error {
	if p != Normal && p != High && p != Low {
		return errors.New("the priority has to be high, normal or low")
	}
	return nil
}
