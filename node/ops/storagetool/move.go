package storagetool

import (
	"errors"
	"fmt"

	"petiole/internal/jetstream/catalog"
)

// ErrUnsettled says that the store's log must be replayed, by starting the program, before the
// store can be changed.
var ErrUnsettled = errors.New("the log has records that are not in the stream files yet: start the program, stop it, and try again")

// Move transfers an account's streams to another account, or only the named stream, and returns
// their names. It moves all or none.
func (s *Store) Move(from, to, stream string) ([]string, error) {
	if err := s.forChange(); err != nil {
		return nil, err
	}
	if IsNodeStore(s.dir) {
		return nil, fmt.Errorf("%w: this store belongs to a node, and its cluster records the accounts of streams; create the stream in the other account and copy the messages", catalog.ErrNotMoved)
	}
	st, err := s.Stat()
	switch {
	case err != nil:
		return nil, err
	case len(st.Damage) > 0:
		return nil, fmt.Errorf("%w: %s; %s repairs it", ErrDamaged, st.Damage[0], s.command("salvage"))
	case !st.Log.CleanShutdown || st.Log.Records > 0:
		return nil, ErrUnsettled
	}
	names, err := catalog.MoveStreams(s.dir, from, to, stream)
	if err == nil && len(names) == 0 {
		if stream != "" {
			return nil, fmt.Errorf("%w: account %s has no stream %q", ErrNoStream, from, stream)
		}
		return nil, fmt.Errorf("%w: account %s has none", ErrNoStream, from)
	}
	return names, err
}
