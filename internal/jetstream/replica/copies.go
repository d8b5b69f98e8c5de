package replica

import (
	"cmp"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
)

// Identity returns the name by which mirrors and sources tell this stream from an earlier one of the
// same name. A restored or imported stream inherits it.
func (r *Replica) Identity() string { return cmp.Or(r.Lineage.Identity, r.OwnIdentity()) }

// OwnIdentity derives from the UID. A rebuilt import has that of the import which it continues.
func (r *Replica) OwnIdentity() string {
	if im := r.Config().Import; im != nil && im.Local.Identity != "" {
		return im.Local.Identity
	}
	return api.ShortHash(string(r.UID[:]))
}

// CopyPosition returns how far the stream has copied from src, which is its mirror origin or one of
// its sources.
func (r *Replica) CopyPosition(src *api.StreamSource) command.CopyPosition {
	r.Lock()
	defer r.Unlock()
	return r.Machine.Copies().Position(src.Key())
}

// OriginEpochs returns the epochs (see [command.Epoch]) that this stream has recorded for src, a
// stream that it copies from.
func (r *Replica) OriginEpochs(src *api.StreamSource) history.List {
	r.Lock()
	defer r.Unlock()
	return r.Machine.Copies().Epochs(src.Key())
}
