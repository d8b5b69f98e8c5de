package storage

import (
	"errors"
	"fmt"
	"strings"
)

// CorruptError identifies damaged stored data, so that a reader can report it and continue with the
// next message. It wraps ErrCorrupt.
type CorruptError struct {
	File   string // path of the damaged file
	Seq    uint64 // sequence of the damaged message; 0 if the damage is not in a message
	Reason string // description of the damage
}

// Error returns the file, the sequence and the reason.
func (e *CorruptError) Error() string {
	if e.Seq == 0 {
		return fmt.Sprintf("%s: %s: %v", e.File, e.Reason, ErrCorrupt)
	}
	return fmt.Sprintf("%s: message %d: %s: %v", e.File, e.Seq, e.Reason, ErrCorrupt)
}

// Unwrap returns ErrCorrupt.
func (e *CorruptError) Unwrap() error { return ErrCorrupt }

// Damaged returns the sequence of the damaged message that err reports. It returns false for any
// other error.
func Damaged(err error) (seq uint64, ok bool) {
	if ce, ok := errors.AsType[*CorruptError](err); ok && ce.Seq != 0 {
		return ce.Seq, true
	}
	return 0, false
}

// StructurePrefix begins the Reason of a CorruptError about a file's page structure, as opposed to
// a single value.
const StructurePrefix = "the file's structure is damaged: "

// StructureDamage reports whether the Reason of a CorruptError is about a file's page structure.
func StructureDamage(reason string) bool { return strings.HasPrefix(reason, StructurePrefix) }

// RangeIntact is like [Store.Range], but skips damaged messages.
func RangeIntact(s interface {
	Range(seq uint64, fn func(Message) bool) error
}, seq uint64, fn func(Message) bool,
) error {
	for {
		err := s.Range(seq, fn)
		bad, ok := Damaged(err)
		if !ok || bad < seq {
			return err
		}
		seq = bad + 1
	}
}
