package export

import (
	"fmt"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream"
)

// Only a capture stream can leave subjects out, because it does so before it stores a message. Holds and
// filters list what they take.

// Set returns the subjects that the export selects.
func (c *SubjectExport) Set() subject.Set { return subject.Captured(c.Subjects, c.Except) }

// CheckExceptions returns an error if a client's stream has a subject of which an export leaves a part out.
func CheckExceptions(e *jetstream.Engine, choices []SubjectExport) error {
	for _, c := range choices {
		if len(c.Except) == 0 {
			continue
		}
		if err := checkExceptions(c.Set(), locals(engineEditor{e}, c.account())); err != nil {
			return err
		}
	}
	return nil
}

func checkExceptions(set subject.Set, streams []local) error {
	for _, subj := range set.Subjects {
		for _, s := range streams {
			if s.covers(subject.Captured([]string{subj}, nil)) && s.blocks(set.Part(subj)) {
				return fmt.Errorf("stream %s stores %q, and `except` works only in a stream that the edge creates: "+
					"list the export's subjects without `except`, or take that subject out of the stream", s.name, subj)
			}
		}
	}
	return nil
}

// patternsIn returns patterns without exceptions that select the export's messages among those that st has now.
func (c *SubjectExport) patternsIn(st *jetstream.Stream) []string {
	if len(c.Except) == 0 && !c.Set().Yields() {
		return c.Subjects
	}
	foreign := func(p string) bool { return !c.Set().Names(p) }
	return slices.DeleteFunc(remainder(st, &Hold{Subjects: c.Subjects}, c.Except), foreign)
}

// common returns the subjects that are in both sets.
func common(a, b subject.Set) subject.Set {
	both := subject.Captured(nil, slices.Concat(a.Except, b.Except))
	for _, x := range a.Subjects {
		for _, y := range b.Subjects {
			if a.Part(x).Overlaps(b.Part(y)) {
				both.Subjects = append(both.Subjects, subject.Intersect(x, y))
			}
		}
	}
	return both.Part(both.Subjects...)
}
