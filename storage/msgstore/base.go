package msgstore

import (
	"errors"

	"go.etcd.io/bbolt"

	"petiole/storage"
)

// Base holds the messages that the receiver of a snapshot already has, so that [Receive] need not
// fetch them from the sender. Every storage.Store is a Base. It is safe to use a Base that changes
// during the transfer, is damaged, or belongs to another stream.
type Base interface {
	State() storage.State
	Range(seq uint64, fn func(storage.Message) bool) error
}

// FileBase is a [Base] that reads the file of a store that is not open. It reads no index, so it
// works with most damaged stores.
type FileBase struct {
	ds *diskStore
	st storage.State
}

// OpenBase opens the store in dir for reading only.
func OpenBase(dir string) (*FileBase, error) {
	ds, err := openReadOnly(dir, false)
	if err != nil {
		return nil, err
	}
	b := &FileBase{ds: ds}
	err = ds.view(func(tx *bbolt.Tx) (err error) {
		if err = ds.identify(tx); err == nil {
			_, b.st, _, _, err = ds.readState(tx)
		}
		return err
	})
	if err != nil {
		return nil, errors.Join(err, ds.close())
	}
	return b, nil
}

// State returns the store's counters and sequence range as of its last checkpoint.
func (b *FileBase) State() storage.State { return b.st }

// Range calls fn for the messages from seq on. It may include deleted ones and omit damaged ones.
func (b *FileBase) Range(seq uint64, fn func(storage.Message) bool) error {
	for n := 4; seq <= b.st.Last; n = min(2*n, shipMessages) {
		msgs, through, err := b.ds.Run(seq, b.st.Last, n, frameBytes, nil, nil)
		if err != nil || through < seq {
			return err
		}
		for _, m := range msgs {
			if !fn(m) {
				return nil
			}
		}
		seq = through + 1
	}
	return nil
}

// Close releases the file.
func (b *FileBase) Close() error { return b.ds.close() }
