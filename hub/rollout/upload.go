package rollout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/release"
	"petiole/internal/fleet/waves"
	"petiole/node/ops/admin"
)

// PieceSize is the largest piece of a program in one request, in bytes.
const PieceSize = 512 << 10

// callTimeout limits a call of another node.
const callTimeout = 20 * time.Second

// Peers are the other nodes of a cluster.
type Peers interface {
	// Names lists those that are up.
	Names() []string
	// Versions lists the programs' versions at those nodes.
	Versions() []string
	// Call calls a node's [Driver.Serve]. A node that accepts no edges returns nothing.
	Call(ctx context.Context, node string, request []byte) ([]byte, error)
}

// Piece is a part of one of a release's programs. It stands alone, so any node can take it.
type Piece struct {
	Release release.Signed `json:"release"`
	Hash    string         `json:"hash,omitempty"` // of the program
	Offset  int64          `json:"offset,omitempty"`
	Data    []byte         `json:"data,omitempty"`
}

// request is a call between nodes.
type request struct {
	Op string `json:"op"`
	Piece
}

const (
	opWrite = "write" // store the piece
	opSeal  = "seal"  // finish the upload; the response is not empty if the node has all programs
	opRead  = "read"  // return the piece's data
)

// Check returns an error if a release would cut its edges off from this hub.
func (d *Driver) Check(signed release.Signed) error {
	m, err := signed.Untrusted()
	if err != nil {
		return err
	}
	versions := []string{d.o.Version}
	if d.o.Peers != nil {
		versions = append(versions, d.o.Peers.Versions()...)
	}
	return m.CheckLink(slices.MinFunc(versions, release.Compare))
}

// Upload stores a piece on this node and on the others that are up.
func (d *Driver) Upload(ctx context.Context, p Piece) error {
	q := request{opWrite, p}
	if _, err := d.handle(ctx, q); err != nil {
		return err
	}
	for _, node := range d.peers() {
		_, _ = d.call(ctx, node, q) // a node that misses a piece copies the program later
	}
	return nil
}

// Order begins the rollout of a release that has been checked and uploaded.
func (d *Driver) Order(ctx context.Context, signed release.Signed, pattern string, hours plan.Schedule) error {
	m, err := signed.Untrusted()
	if err != nil {
		return err
	}
	complete := d.sealAll(ctx, m)
	for _, node := range d.peers() {
		response, err := d.call(ctx, node, request{opSeal, Piece{Release: signed}})
		if err != nil {
			return fmt.Errorf("node %s cannot take part (%w): see `hub status`, and repeat the command", node, err)
		}
		complete = complete || len(response) > 0
	}
	if !complete {
		return errors.New("the hub lacks a part of the release, perhaps because another was uploaded meanwhile: repeat the command")
	}
	return d.o.Registry.StartRollout(admin.CallerOf(ctx), waves.Order{Signed: signed, Manifest: m, Pattern: pattern, Hours: hours})
}

// sealAll reports whether this node has all programs of a release.
func (d *Driver) sealAll(ctx context.Context, m release.Manifest) bool {
	for _, p := range m.Programs {
		if d.programs.seal(ctx, p) != nil {
			return false
		}
	}
	return true
}

func (d *Driver) peers() []string {
	if d.o.Peers == nil {
		return nil
	}
	return d.o.Peers.Names()
}

func (d *Driver) call(ctx context.Context, node string, q request) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	doc, _ := json.Marshal(q) // cannot fail: only bytes, strings and a number
	return d.o.Peers.Call(ctx, node, doc)
}

// Serve answers another node's [Peers.Call].
func (d *Driver) Serve(ctx context.Context, doc []byte) ([]byte, error) {
	var q request
	if err := json.Unmarshal(doc, &q); err != nil {
		return nil, err
	}
	return d.handle(ctx, q)
}

func (d *Driver) handle(ctx context.Context, q request) ([]byte, error) {
	m, err := q.Release.Untrusted()
	if err != nil {
		return nil, err
	}
	p, found := programOf(m, q.Hash)
	switch {
	case q.Op == opSeal:
		if !d.sealAll(ctx, m) {
			return nil, nil
		}
		return []byte{1}, nil
	case !found || q.Offset < 0 || q.Offset >= p.Size:
		return nil, errors.New("the release has no such piece")
	case q.Op == opRead:
		return d.programs.read(p, q.Offset)
	case q.Op == opWrite:
		current, _ := d.o.Registry.Rollout()
		d.programs.keepOnly(slices.Concat(current.Manifest.Programs, m.Programs))
		return nil, d.programs.write(ctx, p, q.Offset, q.Data)
	}
	return nil, fmt.Errorf("unknown operation %q", q.Op)
}
