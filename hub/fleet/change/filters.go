package change

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// FilteredReader is a reader that takes only some subjects of its stream.
type FilteredReader struct {
	Text    string // like [Use.Reader]
	Filters []string
}

// takes reports whether a filter is meant for messages of x. An overlap would prove too little:
// "*.pos.sale" overlaps "pos.>".
func (r FilteredReader) takes(x plan.Export) bool {
	return slices.ContainsFunc(r.Filters, func(filter string) bool {
		rest, ok := afterPrefix(filter, x.Prefix)
		nested := func(s string) bool { return subject.Subset(rest, s) || subject.Subset(s, rest) }
		return ok && (x.Stream != "" || slices.ContainsFunc(x.Subjects, nested))
	})
}

// afterPrefix returns what a filter demands of the tokens after a prefix. It returns false if the prefix does not match.
func afterPrefix(filter, prefix string) (string, bool) {
	for prefix != "" && filter != ">" {
		var want, have string
		want, filter, _ = strings.Cut(filter, ".")
		have, prefix, _ = strings.Cut(prefix, ".")
		if filter == "" || want != "*" && want != have {
			return "", false
		}
	}
	return filter, true
}

// reprefixed yields each export whose prefix changes, as it will be and as it would be with its former prefix.
func reprefixed(u *registry.Updated) iter.Seq2[plan.Export, plan.Export] {
	return func(yield func(next, former plan.Export) bool) {
		before := plan.WithUnreduced(u.Before.Exports)
		for _, y := range plan.WithUnreduced(u.Exports) {
			hadOtherPrefix := func(x plan.Export) bool { return x.To == y.To && x.Prefix != y.Prefix && overlap(x, y) }
			k := slices.IndexFunc(before, hadOtherPrefix)
			if k < 0 || u.Account != u.Before.Account {
				continue
			}
			former := y
			former.Prefix = before[k].Prefix
			if !yield(y, former) {
				return
			}
		}
	}
}

// renaming warns of a new prefix that hides repeats from a sink. Only a table knows former prefixes, and only those of
// direct edges. A site knows neither the sinks nor the filters of head office.
func (j *judge) renaming(u *registry.Updated) []string {
	if u.Key == "" || j.Undoes != nil {
		return nil
	}
	const repeats = "One that is sent again gets a new row, even if it was voided or erased. Let tills empty their journals first."
	for y := range reprefixed(u) {
		change := fmt.Sprintf("%s gets another prefix in %s", u.Name, y.To)
		switch use := j.Streams[accounts.StreamOf(u.Account, y.To)]; {
		case use.Exported:
			return []string{
				change + ", which head office reads. First see that its consumers, `deliver` and bridges take the new subjects.",
				"Its sinks no longer recognize the earlier messages.", repeats,
			}
		case use.Files, use.Sink && j.Reports[u.Key] != nil && j.Reports[u.Key].Site:
			return []string{change + ", so a sink no longer recognizes its earlier messages.", repeats}
		}
	}
	return nil
}

// filtered finds the exports whose new prefix hides their messages from a reader.
func (j *judge) filtered(u *registry.Updated) (riskyChanges []registry.RiskyChange) {
	for y, former := range reprefixed(u) {
		use := j.Streams[accounts.StreamOf(u.Account, y.To)]
		if i := slices.IndexFunc(use.Filtered, func(r FilteredReader) bool { return r.takes(former) && !r.takes(y) }); i >= 0 {
			h := j.riskyChange(health.ExportFiltered, u, y)
			h.Export.Prefix, h.Reader = y.Prefix, use.Filtered[i].Text
			riskyChanges = append(riskyChanges, h)
		}
	}
	return riskyChanges
}

// misses reports whether the risky change's reader still leaves out the export's messages.
func (u Use) misses(h *registry.RiskyChange) bool {
	return slices.ContainsFunc(u.Filtered, func(r FilteredReader) bool { return r.Text == h.Reader && !r.takes(h.Export) })
}
