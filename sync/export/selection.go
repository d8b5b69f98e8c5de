package export

import (
	"petiole/internal/base/subject"
	"petiole/internal/jetstream"
)

// SelectionOf returns the subjects of which a reader of src gets every message. only lists those that it reads, or
// is nil. The set is empty if the stream's configuration does not tell. src may be nil.
func SelectionOf(src Source, only []string) subject.Set {
	st, ok := src.(*jetstream.Stream)
	if !ok || st.SharedConfig().SubjectTransform != nil || FilledByEdges(src) {
		return subject.Set{}
	}
	set := st.SharedConfig().Intake()
	if only != nil {
		set.Subjects = subject.Intersection(set.Subjects, only)
	}
	return set
}

// UpdateSelection tells the rule which subjects it gets. Call it whenever the streams have changed.
func (r *Reduction) UpdateSelection() { r.core.SetSelection(SelectionOf(r.src, r.filter.only)) }
