package replica

import (
	"petiole/internal/jetstream/erasure"
	"petiole/storage"
)

// Compactable is the compactor's view of a replica.
type Compactable struct{ *Replica }

// Removing reports whether a purge or another large removal of messages is still in progress.
func (r Compactable) Removing() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.Machine.Removal() != nil
}

// Postponed records why compaction has to wait. Nil clears the reason.
func (r Compactable) Postponed(why error) {
	if why == nil {
		r.postponed.Store(nil)
		return
	}
	text := why.Error()
	r.postponed.Store(&text)
}

// Erasing reports whether deleted messages wait to be overwritten.
func (r *Replica) Erasing() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.erasures.Len() > 0
}

// Progress returns the stream's latest record of progress, and its present state.
func (r *Replica) Progress() (erasure.Progress, storage.State) {
	r.mu.Lock()
	defer r.mu.Unlock()
	st := r.Store.State()
	if r.Memory { // no file has ever had its messages
		return erasure.ProgressFor(&st), st
	}
	return r.erasures.Progress(), st
}

// Erasable is the eraser's view of a replica.
type Erasable struct{ *Replica }

// ToErase implements [erasure.Stream].
func (r Erasable) ToErase() ([]uint64, storage.LSN) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.erasures.InFile(), r.applied
}

// Erased implements [erasure.Stream].
func (r Erasable) Erased(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.erasures.Erased(n)
}

// Repeat makes this node overwrite its logs again to remove erased messages, if the stream has ever
// erased one. The request is saved in a checkpoint. Call Repeat on a received snapshot, before
// installing it: with the snapshot, the node may skip an erase command while its logs still contain
// the message.
func (r Erasable) Repeat() error {
	r.mu.Lock()
	changed := r.erasures.Repeat(r.applied)
	if changed {
		r.markDirty()
	}
	r.mu.Unlock()
	if !changed {
		return nil
	}
	return r.Checkpoint()
}

// Logged implements [erasure.Stream].
func (r Erasable) Logged(upTo storage.LSN) (changed, more bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	changed = r.erasures.Logged(upTo)
	if changed {
		r.markDirty()
	}
	return changed, r.erasures.Len() > 0
}
