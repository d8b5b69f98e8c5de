package export

import (
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
)

// NoteLineages records the restores that src and its store have been through. Only version 0.4 reads these
// keys, after a downgrade. Call it before the export sends.
func NoteLineages(src Source, states StateStore, to string) error {
	st, ok := src.(*jetstream.Stream)
	if !ok {
		return nil
	}
	key := Key(st.UID(), to)
	if l := (command.Lineage{Restores: st.Histories()}); len(l.Restores) > 1 {
		if err := putChanged(states, "histories/"+key, l.AppendTo(nil)); err != nil {
			return err
		}
	}
	if len(restoresOf(st)) == 0 || isCopy(st) {
		return nil
	}
	return putChanged(states, "lineage/"+key, st.Lineage().AppendTo(nil))
}
