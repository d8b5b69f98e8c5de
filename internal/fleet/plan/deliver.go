package plan

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
)

// This file has the rules for imports and exports that are delivered.

func (i Import) validateDelivery() error {
	switch {
	case i.Deliver && guard.Internal(i.Bound()):
		return errors.New("buckets, and subjects that begin with $ or _, cannot be delivered; import them without deliver")
	case i.Prefix == "":
		return nil
	case !i.Deliver:
		return errors.New("a prefix applies only to delivered messages; add deliver, or remove the prefix")
	case checkSubject(i.Prefix) != nil || subject.HasWildcard(i.Prefix):
		return fmt.Errorf("prefix %.100q must be a subject without wildcards", i.Prefix)
	case !subject.Overlaps(i.Bound(), i.Prefix+".>"):
		return fmt.Errorf("the filter selects no subject with the prefix %q; write the filter as the hub sees it", i.Prefix)
	}
	return nil
}

// Local returns a subject of the hub's stream as the edge's subscribers get it.
func (i Import) Local(subj string) string { return strings.TrimPrefix(subj, i.Prefix+".") }

// CheckDelivery returns an error if subscribers would get two copies of a message that the import delivers. subjects are
// those of the hub's stream, or nil if they are unknown. live are the edge's entries.
func (i Import) CheckDelivery(subjects []string, live []Live) error {
	if !i.Deliver {
		return nil
	}
	for _, l := range live {
		if !l.IsUp() && Overlaps(l.HubSubject(), i.Bound()) && (i.Bound() != ">" || subject.AnyOverlap(subjects, []string{l.HubSubject()})) {
			return fmt.Errorf("the import %q delivers subjects of the live entry %q, so subscribers would get two copies; remove that entry", i.String(), l.String())
		}
	}
	prefixed := func(pattern string) bool { return i.Prefix != "" && subject.Subset(pattern, i.Prefix+".>") }
	for _, s := range subjects {
		if subject.Overlaps(s, i.Bound()) && !prefixed(s) && !prefixed(i.Bound()) {
			return fmt.Errorf("the import %q takes the edge's own messages on %.100q to the hub, so subscribers would get two copies; give it a prefix, and a filter that begins with it", i.String(), s)
		}
	}
	return nil
}

// CheckDelivered returns an error if the entry takes up messages that the hub also delivers from one of the exports.
// delivers reports whether the hub delivers a subject of a pattern from a stream.
func (l Live) CheckDelivered(exports []Export, delivers func(stream, pattern string) bool) error {
	for _, x := range exports {
		if !l.IsUp() || x.Prefix != l.Prefix || Summarises(x.Reduce) {
			continue
		}
		if len(x.Subjects) == 0 { // only the edge knows the subjects of a whole stream
			x.Subjects = []string{">"}
		}
		for _, both := range subject.Intersection(x.Subjects, []string{l.Up}) {
			if !subject.Within(both, x.Except) && delivers(x.To, l.ToHub(both)) {
				return fmt.Errorf("the hub delivers %s from the export to %s, so subscribers would get two copies; remove the entry, or narrow it", l.ToHub(both), x.To)
			}
		}
	}
	return nil
}

// CheckDeliveries is [Import.CheckDelivery] for each import, as far as the entries alone tell.
func CheckDeliveries(imports []Import, live ...Live) error {
	for _, i := range imports {
		if err := i.CheckDelivery(nil, live); err != nil {
			return err
		}
	}
	return nil
}

// doubles returns why the edge's own imports exclude a live entry of the plan, or "".
func (own *Local) doubles(l Live) string {
	if err := CheckDeliveries(own.Imports, l); err != nil {
		return err.Error()
	}
	return ""
}

// DeniesDelivery returns why the edge's `deny` forbids what the import would deliver, or "".
func (s *Settings) DeniesDelivery(i Import) string {
	return s.Denies(i.Stream, i.Local(i.Bound()))
}

// WithholdsDelivery reports whether `deny` keeps a message of the import from the subject subj.
func (s *Settings) WithholdsDelivery(i Import, copies *Copies, subj []byte) bool {
	return s.denier != nil && !slices.Contains(s.denier.Imports, i) && (s.denier.Withholds(subj) || copies.LeadsToDenied(subj))
}
