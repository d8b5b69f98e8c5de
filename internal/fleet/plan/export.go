package plan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/subject"
)

// Export is an export that a hub configures. Its JSON is valid in an edge's configuration file.
type Export struct {
	Subjects []string `json:"subjects,omitempty"` // selects messages by subject; set either this or Stream
	Except   []string `json:"except,omitempty"`   // the parts of Subjects that it leaves out
	Stream   string   `json:"stream,omitempty"`   // the stream at the edge
	To       string   `json:"to"`                 // the stream at the hub
	ExportSettings
}

// String returns the export as `hub invite --export` takes it, such as "pos.>=SALES".
func (x Export) String() string { return x.Stream + strings.Join(x.Subjects, ",") + "=" + x.To }

// Set returns the subjects that the export selects. It is empty for the export of a stream.
func (x Export) Set() subject.Set { return subject.Captured(x.Subjects, x.Except) }

// SetAmong is [Export.Set] without the subjects that a leading wildcard leaves to the edge's other exports.
func (x Export) SetAmong(exports []Export) subject.Set {
	set := x.Set()
	for i := range exports {
		set = set.YieldTo(exports[i].Subjects)
	}
	return set
}

// AnswersRequests is the warning for an export of ">".
const AnswersRequests = `">" captures NATS requests too, and its stream will answer them with an acknowledgement`

// Validate checks the export's names, and that its texts are safe to show. Package config checks
// the rest when it reads the export.
func (x Export) Validate() error {
	if (x.Stream == "") == (len(x.Subjects) == 0) {
		return errors.New("it needs either subjects or a stream")
	}
	if max(len(x.Subjects), len(x.Except)) > MaxEntries {
		return fmt.Errorf("it has more than %d subjects", MaxEntries)
	}
	if x.Stream != "" {
		if err := checkStream(x.Stream); err != nil {
			return err
		}
	}
	for _, s := range slices.Concat(x.Subjects, x.Except) {
		if err := checkSubject(s); err != nil {
			return err
		}
	}
	if err := cmp.Or(x.CheckExcept(), x.ExportSettings.Validate()); err != nil {
		return err
	}
	return checkStream(x.To)
}

// CheckExcept checks that each exception takes a part of the subjects. All patterns must be valid.
func (x Export) CheckExcept() error {
	if x.Stream != "" && len(x.Except) > 0 {
		return errors.New("a stream is exported whole; remove except, or export subjects")
	}
	for _, e := range x.Except {
		if !subject.AnyOverlap(x.Subjects, []string{e}) {
			return fmt.Errorf("the exception %q is no part of the export's subjects; correct or remove it", e)
		}
	}
	for _, s := range x.Subjects {
		if subject.Within(s, x.Except) {
			return fmt.Errorf("except leaves nothing of %q; remove that subject, or narrow the exception", s)
		}
	}
	return nil
}

// Conflicts reports whether the two exports read the same stream or contest subjects, or are
// both exports by subject to the same hub stream.
func (x Export) Conflicts(other Export) bool {
	if x.Stream != "" || other.Stream != "" {
		return x.Stream == other.Stream
	}
	return x.To == other.To || x.Set().Contests(other.Set())
}
