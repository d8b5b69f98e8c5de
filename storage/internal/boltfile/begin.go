package boltfile

import (
	"errors"
	"reflect"
	"sync"
	"unsafe"

	"go.etcd.io/bbolt"

	"petiole/storage"
)

// When bbolt begins a transaction, it panics if both meta pages are invalid, and faults if they
// cannot be read. It then still holds locks that it releases only when a transaction ends, so no
// other transaction could begin and the database could not be closed. The functions below release
// those locks, which are private fields of bbolt. pin.go checks that the fields exist.

// View runs db.View under [Guard]. path names the database in errors.
func View(path string, db *bbolt.DB, fn func(*bbolt.Tx) error) error {
	began := false
	err := Guard(path, func() error {
		return db.View(func(tx *bbolt.Tx) error {
			began = true
			return fn(tx)
		})
	})
	if !began && panicked(err) {
		(*sync.RWMutex)(privateAddr(db, "mmaplock")).RUnlock()
		(*sync.Mutex)(privateAddr(db, "metalock")).Unlock()
	}
	return err
}

// Change runs [Update] under [Guard]. The result stuck is true if the transaction could not be
// rolled back. bbolt's in-memory state is then unreliable: no other transaction can begin, and the
// database cannot be closed.
func Change(path string, db *bbolt.DB, fn func(*bbolt.Tx) error) (stuck bool, err error) {
	var tx *bbolt.Tx
	err = Guard(path, func() error {
		return Update(db, func(t *bbolt.Tx) error {
			tx = t
			return fn(t)
		})
	})
	switch {
	case !panicked(err):
	case tx == nil:
		(*sync.Mutex)(privateAddr(db, "rwlock")).Unlock()
	default:
		stuck = tx.DB() != nil
	}
	return stuck, err
}

// panicked reports whether err may come from a panic that Guard recovered.
func panicked(err error) bool {
	var ce *storage.CorruptError
	return errors.As(err, &ce)
}

// privateAddr returns the address of a private field of db.
func privateAddr(db *bbolt.DB, name string) unsafe.Pointer {
	return unsafe.Pointer(reflect.ValueOf(db).Elem().FieldByName(name).UnsafeAddr())
}
