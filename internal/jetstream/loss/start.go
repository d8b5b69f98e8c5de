package loss

import (
	"encoding/binary"
	"errors"

	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/wal"
)

// Trimming removes the log's oldest files all the time, so the log alone cannot detect that an
// operator has removed some or all of them. The meta database therefore records the first LSN that
// is needed:
//
//	bucket "log", key "begin"   log id u32 LE │ LSN u64 LE
//
// The entry is written before files are trimmed. A clean stop that needs no record removes it: an
// older version, which does not know the entry, may trim the log, and that is not damage.
const (
	bucketLog = "log"
	keyBegin  = "begin"
)

// Start records at which LSN the log has to begin, so that missing log files are detected. The zero
// value sets no requirement.
type Start struct {
	Log  uint32      // the log's ID
	From storage.LSN // the oldest LSN that the log must have; 0 if there is no requirement
}

// ReadStart reads from the meta database where the log has to begin.
func ReadStart(meta *metadb.DB) (Start, error) {
	b, err := meta.Get(bucketLog, keyBegin)
	if errors.Is(err, storage.ErrNotFound) {
		return Start{}, nil
	}
	if err == nil && len(b) != 12 {
		err = &storage.CorruptError{File: meta.Path(), Reason: "the entry for the log's start is invalid"}
	}
	if err != nil {
		return Start{}, err
	}
	return Start{binary.LittleEndian.Uint32(b), storage.LSN(binary.LittleEndian.Uint64(b[4:]))}, nil
}

// Write saves s in the meta database. If From is 0, it removes the saved entry instead.
func (s Start) Write(meta *metadb.DB) error {
	if s.From == 0 {
		return meta.Put(bucketLog, metadb.KV{Key: keyBegin})
	}
	v := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint32(nil, s.Log), uint64(s.From))
	return meta.Put(bucketLog, metadb.KV{Key: keyBegin, Value: v})
}

// Replaced reports whether the log with the given ID is a different one from the log that was in
// use.
func (s Start) Replaced(log uint32) bool { return s.From != 0 && s.Log != log }

// Missing returns the range of LSNs that are missing before the log's first segment. Both results
// are 0 if nothing is missing. If the whole log is missing, from is set and last is 0, because the
// end is unknown.
func (s Start) Missing(log *wal.Info) (from, last storage.LSN) {
	switch {
	case s.From == 0:
		return 0, 0
	case len(log.Segments) == 0 || s.Log != log.ID:
		return s.From, 0
	case !log.TrimsReported || log.Segments[0].First <= s.From:
		return 0, 0
	}
	return s.From, log.Segments[0].First - 1
}

// End checks whether the log ends before a record that it is known to have had, or has been
// replaced by another log. If so, it returns the lost range and true. written is the LSN of the
// log's last record, newest is the highest checkpointed LSN, and budget is the log's maximum size
// in bytes.
func (s Start) End(log uint32, written, newest storage.LSN, budget int64) (l wal.Lost, short bool) {
	other := s.Replaced(log)
	if written >= newest && written+1 >= s.From && !other {
		return l, false
	}
	l = wal.Lost{First: written + 1, Last: newest, Uncertain: true}
	if s.From == 0 {
		return l, true // no record is known to be needed, as after a clean stop, so assume that no message was lost
	}
	if other {
		l.First = s.From
	}
	// It is unknown how much was written after the last checkpoints, so assume that the lost log
	// was full.
	l.Room, l.Last = wal.RoomLog, max(written, newest, s.From)+storage.LSN(budget/minRecord)
	return l, true
}
