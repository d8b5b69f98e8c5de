package jetstream

import (
	"petiole/storage"
	"petiole/storage/msgstore"
)

// snapshotBase lets an incoming snapshot reuse the messages that this node already has in its old
// files. It reads the open store while that is healthy, and the closed file afterwards.
type snapshotBase struct {
	r       *Replicated
	g       *generation
	retired bool
	file    *msgstore.FileBase // the old message file, opened for reading; nil if it cannot be opened
}

// current returns the store or file from which the old messages can be read now, or nil.
func (b *snapshotBase) current() msgstore.Base {
	if b.g.err() == nil {
		return b.g.stream.replica.Store
	}
	if !b.retired {
		b.retired = true
		b.r.retire(b.g) // close the old store, which releases the lock on its file
		b.file, _ = msgstore.OpenBase(b.r.env.dir.Stream(storage.GroupID(b.g.record.Group)))
	}
	if b.file == nil {
		return nil
	}
	return b.file
}

func (b *snapshotBase) State() storage.State {
	if base := b.current(); base != nil {
		return base.State()
	}
	return storage.State{}
}

func (b *snapshotBase) Range(seq uint64, fn func(storage.Message) bool) error {
	if base := b.current(); base != nil {
		return base.Range(seq, fn)
	}
	return b.g.err()
}

func (b *snapshotBase) close() {
	if b.file != nil {
		_ = b.file.Close() // the error does not matter: the file was only read
	}
}
