package msgstore

import (
	"errors"

	"go.etcd.io/bbolt"

	"petiole/storage"
)

// Base holds messages that [Receive] need not fetch from the sender. Every storage.Store is a Base.
// A base may change during the transfer, be damaged, or belong to another stream.
type Base interface {
	State() storage.State
	Range(seq uint64, fn func(storage.Message) bool) error
}

// FileBase is a [Base] that reads a closed store. It reads no index, so most damaged stores can be
// used.
type FileBase struct {
	im *image
	st storage.State
}

// OpenBase opens the store in dir for reading only.
func OpenBase(dir string) (*FileBase, error) {
	im, err := openReadOnly(dir, false)
	if err != nil {
		return nil, err
	}
	b := &FileBase{im: im}
	err = im.view(func(tx *bbolt.Tx) (err error) {
		if err = im.identify(tx); err == nil {
			_, b.st, _, _, err = im.readState(tx)
		}
		return err
	})
	if err != nil {
		return nil, errors.Join(err, im.close())
	}
	return b, nil
}

// State returns the summary of the last checkpoint.
func (b *FileBase) State() storage.State { return b.st }

// Range calls fn for the messages from seq on. It may include deleted ones and omit damaged ones.
func (b *FileBase) Range(seq uint64, fn func(storage.Message) bool) error {
	for n := 4; seq <= b.st.Last; n = min(2*n, shipMessages) {
		msgs, through, err := b.im.Run(seq, b.st.Last, n, frameBytes, nil)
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
func (b *FileBase) Close() error { return b.im.close() }
