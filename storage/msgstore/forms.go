package msgstore

import "go.etcd.io/bbolt"

// forms is a set of the short forms that a file has ever held. The identity's version is the file's first one
// plus that set, so a program refuses a file whose forms it does not know, and does not take them for damage.
type forms byte

const (
	compressedForm forms = 1 << iota
	stampedForm
)

// formsOf returns the forms of a file.
func formsOf(tx *bbolt.Tx) forms {
	if v := tx.Bucket(bucketStore).Get(keyIdentity); len(v) > 0 && v[0] >= version && v[0] <= newestVersion {
		return forms(v[0] - version)
	}
	return 0
}

// putChunk stores a chunk in the message bucket b, and notes its forms. stamped says that it may have a stamp.
func (ds *diskStore) putChunk(b *bbolt.Bucket, base uint64, v []byte, stamped bool) error {
	var needed forms
	if isCompressed(v) {
		needed |= compressedForm
	}
	if stamped {
		needed |= stampedForm
	}
	if needed != 0 {
		if had := formsOf(b.Tx()); needed&^had != 0 {
			if err := putIdentity(b.Tx(), ds.uid, version+byte(had|needed)); err != nil {
				return err
			}
		}
	}
	return b.Put(seqKey(base), v)
}
