package registry

import (
	"crypto/rand"
	"fmt"
	"time"
)

// ReplyKey returns the secret that the hub uses in the reply subjects of its requests to edges. It
// creates the secret on first use. All nodes of a cluster get the same secret, so any node accepts
// an edge's reply.
func (r *Registry) ReplyKey() ([]byte, error) {
	if key := r.state.Load().replyKey; key != nil {
		return key, nil
	}
	var key []byte
	err := r.change(func(s *state, _ time.Time) ([]Entry, error) {
		key = s.replyKey
		if key != nil {
			return nil, nil
		}
		created := entry(replyKeyKey, rand.Text())
		key = created.Value
		return []Entry{created}, nil
	})
	if err != nil {
		return nil, fmt.Errorf("cannot store the hub's key for replies: %w", err)
	}
	return key, nil
}
