package cluster

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	mrand "math/rand/v2"

	"petiole/hub/cluster/multiraft"
	"petiole/storage/record"
)

// ErrRenamed means that the store joined its cluster under a different server name.
var ErrRenamed = errors.New("a node of a cluster cannot be renamed")

// identityFiles names the two files that each hold a copy of the node's identity. They are written
// in this order.
var identityFiles = []string{"identity.1", "identity.2"}

// identity records which node and which cluster a store directory belongs to.
type identity struct {
	ID      string
	Name    string
	Number  multiraft.NodeID
	Cluster string // a random ID; empty until the node has founded or joined a cluster
}

func newIdentifier() string { return rand.Text()[:16] }

// loadIdentity reads the identity, and rewrites a damaged or missing copy. A store without an
// identity gets a new one.
func loadIdentity(disk files, name string, log *slog.Logger) (identity, error) {
	var copies []identity
	for _, file := range identityFiles {
		var id identity
		switch b, err := disk.read(file); {
		case errors.Is(err, fs.ErrNotExist):
		case errors.Is(err, record.ErrDamaged), err == nil && json.Unmarshal(b, &id) != nil:
			log.Warn("a copy of the node's identity is damaged; without the other copy the node joins as a new one", "file", file)
		case err != nil:
			return id, err
		default:
			copies = append(copies, id)
		}
	}
	if len(copies) == 0 || copies[0].Name != name && copies[0].Cluster == "" {
		id := identity{ID: newIdentifier(), Name: name, Number: 1 + mrand.N[multiraft.NodeID](math.MaxUint16)}
		return id, id.save(disk)
	}
	id := copies[0]
	switch {
	case id.Name != name:
		return id, fmt.Errorf("%w: the store belongs to node %q, not %q; set server_name back, or give this node an empty store", ErrRenamed, id.Name, name)
	case len(copies) == 1 || copies[1] != id:
		return id, id.save(disk)
	}
	return id, nil
}

func (id identity) save(disk files) error {
	b, err := json.Marshal(id)
	for _, file := range identityFiles {
		if err == nil {
			err = disk.write(file, b)
		}
	}
	return err
}
