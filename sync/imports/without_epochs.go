package imports

import (
	"bytes"
	"fmt"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/requests"
	"petiole/storage"
)

// This file finds a fork by messages and timestamps, because the backups of earlier versions may have no epochs.

// sharedMessages is like [history.Shared] for a stream from a backup that has no epochs. It compares the
// messages of the old import and the new one, and returns the last sequence at which they agree
// before they first differ. A message's timestamp tells it from any other.
func sharedMessages(was, is storage.Store) (through uint64, _ error) {
	st := was.State()
	err := is.Range(st.First, func(m storage.Message) bool {
		old, err := was.Load(m.Seq)
		if err != nil { // the old import had another filter, or the hub had removed the message
			return m.Seq < st.Last
		}
		same := old.Time == m.Time && old.Subject == m.Subject && bytes.Equal(old.Data, m.Data)
		if same {
			through = m.Seq
		}
		return same
	})
	return through, err
}

// sharedByTime is like [history.Shared] for a mirror or a source, whose newest message has the mark newest.
// If the hub's stream has another identity, only that very message proves a common history.
func sharedByTime(store storage.Store, l *command.Lineage, newest command.CopyPoint, sameOrigin bool) uint64 {
	if m, err := store.Load(newest.Seq); err == nil && m.Time == newest.Time {
		return newest.Seq
	}
	if !sameOrigin {
		return 0
	}
	if through, restored := requests.Restored(fmt.Append(nil, newest.Seq, newest.Time), store, l); restored {
		return through
	}
	return min(newest.Seq, max(store.SeqAtTime(newest.Time+1), 1)-1)
}
