package export

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/storage"
)

// A plan's export that names a denied subject is refused. But an export also inherits stored messages,
// and this file checks those. Delivered ones count too, because a hub can fetch them again.

// checkDenied returns an error if c would send a denied message. A capture stream is sent whole, and a
// former stream with its former subjects, so both may have more than c names today. A renamed message
// looks like any other, so the export waits as long as the stream can get or have one.
func (s locator) checkDenied(c *SubjectExport, found *Location) error {
	st, ok := s.e.StreamOf(c.account(), found.Stream)
	if !ok || c.Denier == nil {
		return nil
	}
	own, copies := c.Denier()
	sent := found.Only
	if sent == nil {
		sent = []string{">"}
	}
	if a, ok := copies.InStream(c.account(), found.Stream, sent); ok && a.Ended {
		return fmt.Errorf("%s in stream %s, so all its messages wait: purge that subject from the stream, and its originals from the streams that feed it; or change `link { deny }`", a, found.Stream)
	} else if ok {
		return fmt.Errorf("%s in stream %s, so all its messages wait: give the copies other subjects, and then purge that subject from the stream; or change `link { deny }`", a, found.Stream)
	}
	if own == nil || found.Only != nil && !found.Draining {
		return nil
	}
	return checkSubjects(st, found.Only, own)
}

// checkSubjects returns an error if st has a denied message. only limits the search, or is nil.
func checkSubjects(st *jetstream.Stream, only []string, own *plan.Local) error {
	denied := ""
	st.PendingSubjects(0, func(subj string) {
		if denied == "" && (only == nil || subject.Within(subj, only)) && own.Withholds([]byte(subj)) {
			denied = strings.Clone(subj)
		}
	})
	if denied == "" {
		return nil
	}
	return fmt.Errorf("stream %s has messages on %.256q, which `link { deny }` forbids, so all its messages wait: purge the denied subjects from it", st.Name(), denied)
}

// CheckResults returns an error if the results in src must not go to the hub's stream to. They may come
// from any earlier rule, so the export that sends them now decides whether the owner's deny applies.
func CheckResults(sources Sources, src Source, to string) error {
	st, ok := src.(*jetstream.Stream)
	if !ok {
		return nil
	}
	if err := checkDerived(st); err != nil {
		return err
	}
	s, _ := sources.(locator)
	for _, c := range s.choices {
		if c.account() != st.Account() || c.To != to && c.To != plan.RawRow(to) || c.Denier == nil {
			continue
		}
		if own, _ := c.Denier(); own != nil {
			if err := checkRegrouped(st, own); err != nil {
				return err
			}
			return checkSubjects(st, nil, own)
		}
	}
	return nil
}

// checkRegrouped returns an error if a derived stream has summaries that may count denied readings under
// another subject.
func checkRegrouped(st *jetstream.Stream, own *plan.Local) error {
	var p progress
	_ = json.Unmarshal(st.ReducerState().Values[keyProgress], &p) // the reducer reports a damaged state
	have := st.State()
	for _, s := range p.Regrouped {
		if have.Msgs > 0 && have.First <= s.Through && own.Withholds([]byte(s.Pattern)) {
			return fmt.Errorf("stream %s has summaries of %.256q, part of which `link { deny }` forbids, so all its messages wait: purge it", st.Name(), s.Pattern)
		}
	}
	return nil
}

// regrouped names the readings of a rule with tokens or read=sparkplug, because its results do not show their subjects.
type regrouped struct {
	Pattern string `json:"pattern"`
	Through uint64 `json:"through"` // the last of these summaries; stillRuns while the rule does
}

const stillRuns = math.MaxUint64

// regroup returns list for a rule that begins to run. pattern is that of its readings, or "" if it keeps
// their subjects. have is the state of the derived stream.
func regroup(list []regrouped, pattern string, have storage.State) (next []regrouped) {
	for _, s := range list {
		if s.Through == stillRuns {
			s.Through = have.Last
		}
		if s.Pattern != pattern && have.Msgs > 0 && have.First <= s.Through {
			next = append(next, s)
		}
	}
	if pattern == "" {
		return next
	}
	return append(next, regrouped{pattern, stillRuns})
}

// noteRegrouping updates r.Regrouped for the configured rule.
func (r *Reduction) noteRegrouping(conf *Rule, renames bool) {
	pattern := ""
	if renames && len(conf.Readings.Subjects) > 0 {
		pattern = conf.Readings.Subjects[0]
	} else if renames {
		pattern = ">"
	}
	next := regroup(r.Regrouped, pattern, r.derived.State())
	r.changed = r.changed || !slices.Equal(next, r.Regrouped)
	r.Regrouped = next
}
