package transfer

import (
	"math"
	"slices"

	"petiole/internal/jetstream/lifecycle"
	"petiole/storage/metadb"
	"petiole/sync/export"
	"petiole/sync/frame"
)

// chainFormatKey is the key of the value in the StateStore that raises the store's format.
const chainFormatKey = "xxh64"

// settledFormat remains, with an empty value, once all batches are acknowledged. Release 0.1 verifies those too.
const settledFormat = 2

// chainFormat keeps older programs from the store while the hub may have unacknowledged batches with [frame.XXH64].
// The format rises before the first such batch, and falls when the sender closes with none outstanding.
type chainFormat struct {
	store     export.VersionedStore // nil if no older program reads the states
	inherited bool                  // an earlier sender has left the format raised

	mu     lifecycle.Lock
	raised bool // by this sender
}

func openChainFormat(states export.StateStore) *chainFormat {
	store, ok := states.(export.VersionedStore)
	if !ok {
		return new(chainFormat)
	}
	value, err := states.Get(chainFormatKey)
	return &chainFormat{store: store, inherited: len(value) > 0 || err != nil}
}

// choose returns the hash for an accepted export. SHA-256 remains while the format cannot rise, as during
// the trial of an upgrade, or on a full disk. A stream that 0.1 has exported keeps it too, so that its edge can go back.
func (f *chainFormat) choose(src export.Source, hub *frame.Position) frame.Hash {
	legacy := func(r export.Run) bool { return frame.IsLegacy(r.Incarnation) }
	if hub.XXH64 && !slices.ContainsFunc(src.Runs(), legacy) && (f.store == nil || f.raise()) {
		return frame.XXH64
	}
	return frame.SHA256
}

func (f *chainFormat) raise() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.raised = f.raised || f.store.PutVersion(chainFormatKey, []byte{1}, metadb.VersionChain) == nil
	return f.raised
}

// sentEarlier returns how far an earlier sender may have sent a stream with [frame.XXH64]. src is nil
// until the stream is loaded.
func (f *chainFormat) sentEarlier(src export.Source) uint64 {
	switch {
	case !f.inherited:
		return 0
	case src == nil:
		return math.MaxUint64
	}
	return src.DurableState().Last
}

// lowerFormat lets older programs open the store, if that is safe. The exports have ended, and their states are durable.
func (s *Sender) lowerFormat() error {
	switch f := s.format; {
	case !f.raised && !f.inherited:
		return nil
	case slices.ContainsFunc(s.toHub(), (*exporter).needsFormat):
		s.log.Info("versions before 0.6 will refuse this store, because the hub has not acknowledged all that was sent; to go back, stop the edge while it is linked")
		return nil
	}
	return s.format.store.PutVersion(chainFormatKey, []byte{}, settledFormat)
}

func (x *exporter) needsFormat() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.through < x.sentXXH64
}
