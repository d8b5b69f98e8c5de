package jetstream

import (
	"cmp"
	"errors"
	"fmt"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/space"
	"petiole/storage/msgstore"
)

// ErrNameTaken means that this node already has a different stream of that name. It also means that
// the node has the same stream, but replicated where an unreplicated one is wanted, or the reverse.
var ErrNameTaken = errors.New("this node has another stream of that name")

// placer creates the streams that a cluster places on this node.
type placer struct {
	*replicatedEnv
	applier *applier
	admin   *admin
}

// CreateLocal durably creates an unreplicated stream. If a stream with spec's UID exists, it
// returns that stream.
func (e *Engine) CreateLocal(spec Spec) (*Stream, error) { return e.placer.createLocal(&spec) }

// CreateReplica durably creates an empty replica. If a replica with spec's UID exists, it returns
// that replica. All founding members of a Raft group must pass the same configuration.
func (e *Engine) CreateReplica(spec Spec) (*Replicated, error) { return e.placer.createReplica(&spec) }

// Replicate converts the unreplicated stream s to a replica of a replicated stream. The new Raft
// group starts at the index that the replica's Applied returns. A new Stream replaces s. After an
// error s may have stopped serving, and the caller must retry.
func (e *Engine) Replicate(s *Stream) (*Replicated, error) { return e.placer.replicate(s) }

// AllReplicated returns the node's replicas, including damaged ones, sorted by account and name.
func (e *Engine) AllReplicated() []*Replicated { return e.replicated.all() }

// Full reports whether the disk is too full for checkpoints. It takes no lock.
func (e *Engine) Full() bool { return e.space.Full.Load() }

func (p *placer) createLocal(spec *Spec) (*Stream, error) {
	id := spec.record().ID()
	defer p.names.lock(id)()
	if d := p.repairs.Find(id); p.find(id) != nil || d != nil && [16]byte(d.Record.UID) != spec.UID {
		return nil, fmt.Errorf("stream %q: %w", id, ErrNameTaken)
	}
	s, offline := p.streams.lookup(id)
	if s == nil && offline == nil {
		if err := p.admin.proposeCreate(p.accounts.Get(id.Account), spec.Config.Name, &spec.Config, spec.UID, spec.Created); err != nil {
			return nil, err
		}
		s, offline = p.streams.lookup(id)
	}
	switch {
	case s == nil:
		return nil, cmp.Or(offline, api.ErrStreamNotFound)
	case s.Spec().UID != spec.UID:
		return nil, fmt.Errorf("stream %q: %w", id, ErrNameTaken)
	}
	return s, p.order.Sync()
}

func (p *placer) createReplica(spec *Spec) (*Replicated, error) {
	rec := spec.record()
	defer p.names.lock(rec.ID())()
	if p.life.Stopping() {
		return nil, ErrClosed
	}
	if r := p.find(rec.ID()); r != nil && r.Spec().UID == spec.UID {
		return p.listed(r)
	}
	if s, offline := p.streams.lookup(rec.ID()); s != nil || offline != nil {
		return nil, fmt.Errorf("stream %q: %w", rec.ID(), ErrNameTaken)
	}
	rec.Group, rec.Replicated = uint64(p.catalog.Allocate()), true
	r := p.newReplicated(rec)
	g := r.open(rec, true)
	err := g.err()
	if err == nil { // checkpoint now: replay must start from this first configuration, and the catalog keeps only the latest one
		g.stream.replica.SetIdentity(&catalog.ReplicaIdentity{UID: rec.UID, Created: rec.Created})
		err = p.fatal(g.stream.replica.Checkpoint())
	}
	if space.IsFull(err) || errors.Is(err, msgstore.ErrDraftLost) {
		err = api.ErrInsufficientResources
	}
	if err != nil {
		return nil, errors.Join(err, p.discard(g))
	}
	p.catalog.Put(rec, 0)
	p.add(r, g)
	return p.listed(r)
}

// listed saves the catalog, so that it durably lists r, and returns r.
func (p *placer) listed(r *Replicated) (*Replicated, error) {
	if err := p.saveCatalog(); err != nil {
		return nil, err
	}
	return r, nil
}
