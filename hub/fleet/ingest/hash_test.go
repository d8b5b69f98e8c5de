package ingest_test

import (
	"context"
	"sync/atomic"
	"testing"

	"petiole/internal/jetstream/exportdata"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// nextHashes has the hashes that the edges' links use in turn. If it is empty, they use xxHash.
var nextHashes []exportdata.Hash

// onlySHA256 makes the hub offer no xxHash to the links that start now.
var onlySHA256 atomic.Bool

// withEachHash is simulate with either hash, and with another one for each start of a link.
func withEachHash(t *testing.T, test func(*testing.T)) {
	t.Helper()
	for name, hashes := range map[string][]exportdata.Hash{
		"xxHash": nil, "SHA-256": {exportdata.SHA256}, "xxHash first": {exportdata.XXH64, exportdata.SHA256}, "SHA-256 first": {exportdata.SHA256, exportdata.XXH64},
	} {
		nextHashes = hashes
		subtest(t, name, test)
	}
	nextHashes = nil
	onlySHA256.Store(false)
}

// turnHash chooses the hash for the next link.
func turnHash() {
	h := exportdata.XXH64
	if len(nextHashes) > 0 {
		h = nextHashes[0]
		nextHashes = append(nextHashes[1:], h)
	}
	onlySHA256.Store(h == exportdata.SHA256)
}

// hashTargets obeys onlySHA256.
type hashTargets struct{ transfer.Targets }

func (ts hashTargets) Open(ctx context.Context, id *auth.Identity, o *frame.Offer) (transfer.Target, error) {
	target, err := ts.Targets.Open(ctx, id, o)
	if err == nil && onlySHA256.Load() {
		target = sha256Target{target}
	}
	return target, err
}

type sha256Target struct{ transfer.Target }

func (t sha256Target) Position() (frame.Position, bool) {
	pos, known := t.Target.Position()
	pos.XXH64 = false
	return pos, known
}
