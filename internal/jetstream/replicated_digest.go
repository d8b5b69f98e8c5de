package jetstream

import (
	"cmp"
	"context"
	"errors"

	"petiole/internal/jetstream/replica"
	"petiole/storage"
)

var (
	errDigestWaits = errors.New("another digest waits for its entry")
	errDigestLate  = errors.New("the replica has passed the entry of the digest")
)

// digestRequest asks Apply to start hashing the replica's state right after a given entry.
type digestRequest struct {
	index  uint64
	begun  chan struct{} // closed when the fields below are set
	g      *generation
	finish func() (storage.LSN, [32]byte, error)
}

// DigestAt is like [Replicated.Digest], but hashes the state as of a future Raft entry, so that
// replicas can be compared while they change. It waits for that entry until ctx ends. Later entries
// are held up only while it reads the oldest messages.
func (r *Replicated) DigestAt(ctx context.Context, entry uint64) (index uint64, sum [32]byte, err error) {
	req := &digestRequest{index: entry, begun: make(chan struct{})}
	if r.current.Load().index.Load() >= entry {
		return 0, sum, errDigestLate
	}
	if !r.digest.CompareAndSwap(nil, req) {
		return 0, sum, errDigestWaits
	}
	select {
	case <-req.begun:
		at, sum, err := req.finish()
		return uint64(at), sum, cmp.Or(err, req.g.err())
	case <-ctx.Done():
		r.digest.CompareAndSwap(req, nil)
		return 0, sum, ctx.Err()
	}
}

// beginDigest starts hashing the replica's state if a DigestAt call waits for the entry just
// applied.
func (r *Replicated) beginDigest(g *generation, index uint64) {
	if req := r.digest.Load(); req != nil && index >= req.index && r.digest.CompareAndSwap(req, nil) {
		req.g, req.finish = g, replica.BeginDigest(g.stream.replica)
		close(req.begun)
	}
}
