package stream

import (
	"encoding/binary"
	"slices"
)

// To detect lost messages, an export compares the number of messages that the stream has accepted
// for it with the number that remain. If the export covers the whole stream, the stream's last
// sequence gives the number of accepted messages. If it covers only some subjects, the machine
// keeps a counter for it.

// KeyTaken is the store key under which each export's count of accepted messages is saved. Each
// entry is a uvarint length, the export's name and a uvarint count.
const KeyTaken = "taken"

// Removed holds hints about why messages were removed. It is not saved, so it starts at zero with
// each new machine.
type Removed struct {
	Dropped   uint64 // number of sequences that limits have removed, whether or not a hub had their messages
	DroppedAt uint64 // last sequence that limits removed
	PurgedAt  uint64 // the stream's last sequence at the latest purge of all subjects
	Deleted   uint64 // number of messages that clients have deleted or purged
	DeletedAt uint64 // no message counted in Deleted had a higher sequence
}

// deleted counts n messages that a client has deleted or purged. None of them had a sequence above
// last.
func (r *Removed) deleted(n, last uint64) {
	if n > 0 {
		r.Deleted, r.DeletedAt = r.Deleted+n, max(r.DeletedAt, last)
	}
}

// Removed returns the hints about removed messages.
func (m *Machine) Removed() Removed { return m.removed }

// Taken returns a counter of the messages that the stream has accepted for an export. Two values of
// the counter can be compared only if the export's subjects have not changed in between.
func (m *Machine) Taken(to string) uint64 {
	for i := range m.holds.list {
		if h := &m.holds.list[i]; h.To == to && len(h.Subjects) > 0 {
			return h.taken
		}
	}
	return m.store.State().Last
}

// take counts a new message for each export that selects its subject.
func (hs *holds) take(subject string) {
	for i := range hs.list {
		if h := &hs.list[i]; len(h.Subjects) > 0 && h.covers(subject) {
			h.taken++
			hs.counted = true
		}
	}
}

// encodeTaken returns the value of KeyTaken, or nil if no export needs a count.
func (hs *holds) encodeTaken() (b []byte) {
	for i := range hs.list {
		if h := &hs.list[i]; len(h.Subjects) > 0 {
			b = append(binary.AppendUvarint(b, uint64(len(h.To))), h.To...)
			b = binary.AppendUvarint(b, h.taken)
		}
	}
	return b
}

// decodeTaken restores each export's count of accepted messages, and reports whether b was
// well-formed.
func (hs *holds) decodeTaken(b []byte) bool {
	for len(b) > 0 {
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return false
		}
		to := string(b[n : n+int(size)])
		b = b[n+int(size):]
		taken, n := binary.Uvarint(b)
		if n <= 0 {
			return false
		}
		b = b[n:]
		if i := slices.IndexFunc(hs.list, func(h hold) bool { return h.To == to }); i >= 0 {
			hs.list[i].taken = taken
		}
	}
	return true
}
