package site

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"petiole/hub/cluster"
	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream/lifecycle"
)

var errDeposed = errors.New("another node holds the link to head office now")

// claim is a fencing token in the meta state. Each write of the link leader is conditional on it.
type claim struct {
	ctx     context.Context // ends with the term
	cluster *cluster.Node
	value   []byte // a random word, and the node's name
	writing lifecycle.Lock
}

// newClaim deposes the former link leader. The meta state then has all of that one's writes.
func newClaim(ctx context.Context, c *cluster.Node, name string) (*claim, error) {
	k := &claim{ctx: ctx, cluster: c, value: []byte(rand.Text() + " " + name)}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, rev := c.Value(claimKey)
	// The condition stops a node that has hung, and wrongly believes that it leads.
	return k, c.Put(ctx, meta.Change{Key: claimKey, Value: k.value, IfRev: cmp.Or(rev, meta.Absent)})
}

// linkLeaderOf returns the node with the latest claim, or "".
func linkLeaderOf(c *cluster.Node) string {
	value, _ := c.Value(claimKey)
	_, name, _ := strings.Cut(string(value), " ")
	return name
}

// stands reports whether this node knows of no later claim.
func (k *claim) stands() bool {
	value, _ := k.cluster.Value(claimKey)
	return bytes.Equal(value, k.value)
}

// confirm asks a majority whether the claim stands.
func (k *claim) confirm(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := k.cluster.Sync(ctx); err != nil {
		return fmt.Errorf("this node reaches no majority of its cluster: %w", err)
	}
	if !k.stands() {
		return errDeposed
	}
	return nil
}

// put commits the changes if the claim stands.
func (k *claim) put(changes ...meta.Change) error {
	k.writing.Lock()
	defer k.writing.Unlock()
	ctx, cancel := context.WithTimeout(k.ctx, callTimeout)
	defer cancel()
	for {
		value, rev := k.cluster.Value(claimKey)
		if !bytes.Equal(value, k.value) || k.ctx.Err() != nil {
			return errDeposed
		}
		// Each write renews the revision, so one that has timed out cannot overtake a later one.
		if err := k.cluster.Put(ctx, append(changes, meta.Change{Key: claimKey, Value: k.value, IfRev: rev})...); !errors.Is(err, meta.ErrRevision) {
			return err
		}
	}
}
