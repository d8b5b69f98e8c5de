package cluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// entryTimeout is how long a replica waits for the log entry at which a digest is requested.
const entryTimeout = 2 * time.Second

// Digest is a hash of one replica's state. Replicas that have applied the log up to the same index
// must have the same hash.
type Digest struct {
	Node  string
	Index uint64
	Sum   [sha256.Size]byte
}

// digestRequest asks a replica for a hash of its current state. If At is set, it asks for the hash
// that the replica will have when it reaches that log index.
type digestRequest struct {
	accounts.StreamID
	At uint64 `json:",omitempty"`
}

// Digests returns the digests of a stream's replicas, sorted by node. If name is empty, it returns
// the digests of the meta state. The error names the nodes that returned no digest. An unreplicated
// stream has no digest.
func (n *Node) Digests(ctx context.Context, account, name string) ([]Digest, error) {
	return n.digests(ctx, digestRequest{Account: account, Name: name})
}

// AlignedDigests is Digests for a stream that keeps changing. It measures the stream's write rate,
// and makes all replicas pause briefly at a log index about half a second ahead. It fails if the
// rate changes much.
func (n *Node) AlignedDigests(ctx context.Context, account, name string) ([]Digest, error) {
	s := n.State().Stream(account, name)
	if s == nil {
		return nil, api.ErrStreamNotFound
	}
	before := n.commitOf(ctx, s)
	retry.Sleep(ctx, tick)
	now := n.commitOf(ctx, s)
	return n.digests(ctx, digestRequest{s.Key(), now + 2*lag(now, before) + 1})
}

// commitOf returns the highest commit index among a stream's connected replicas.
func (n *Node) commitOf(ctx context.Context, s *meta.Stream) (commit uint64) {
	family := meta.FamilyOf(s.UID)
	for _, r := range n.survey(ctx, family).reports {
		commit = max(commit, r.Groups[family].Commit)
	}
	return commit
}

func (n *Node) digests(ctx context.Context, req digestRequest) ([]Digest, error) {
	var nodes []string
	switch s := n.State().Stream(req.Account, req.Name); {
	case req.Name == "":
		for _, node := range n.State().Nodes {
			nodes = append(nodes, node.Name)
		}
	case s == nil:
		return nil, api.ErrStreamNotFound
	case s.Group != 0:
		nodes = slices.Sorted(slices.Values(s.Nodes()))
	}
	list, errs := make([]Digest, len(nodes)), make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			list[i], errs[i] = call[Digest](ctx, n, node, digestService, req)
			if errs[i] != nil {
				list[i], errs[i] = Digest{}, fmt.Errorf("node %s: %w", node, errs[i])
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(list, func(d Digest) bool { return d.Node == "" }), errors.Join(errs...)
}

func (n *Node) serveDigest(ctx context.Context, _ string, req digestRequest) (d Digest, err error) {
	if req.Name == "" {
		s := n.State()
		b, err := s.Encode()
		return Digest{n.o.Name, s.Index, sha256.Sum256(b)}, err
	}
	m := n.local.get(req.StreamID).machine
	if m == nil {
		return d, multiraft.ErrNotFound
	}
	d.Node = n.o.Name
	if req.At == 0 {
		d.Index, d.Sum, err = m.Digest()
		return d, err
	}
	ctx, cancel := context.WithTimeout(ctx, entryTimeout)
	defer cancel()
	d.Index, d.Sum, err = m.DigestAt(ctx, req.At)
	return d, err
}
