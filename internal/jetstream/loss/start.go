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

// Start records where a log has to begin. The zero value sets no requirement.
type Start struct {
	Log  uint32      // the log's ID
	From storage.LSN // the first LSN needed; 0: there is no entry
}

// ReadStart reads the entry of the meta database.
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

// Write writes the entry, or removes it if From is 0.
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

// Missing returns the range of records that are missing before the log's first segment. Both
// results are 0 if none are. If the whole log is missing, only last is 0.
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

// End returns the loss if the log ends before a record that it is known to have had, or has been
// replaced. written is the log's last record, newest is the last checkpointed record, and budget is
// the log's maximum size in bytes.
func (s Start) End(log uint32, written, newest storage.LSN, budget int64) (l wal.Lost, short bool) {
	other := s.Replaced(log)
	if written >= newest && written+1 >= s.From && !other {
		return l, false
	}
	l = wal.Lost{First: written + 1, Last: newest, Uncertain: true}
	if s.From == 0 {
		return l, true // no record was needed after the last stop
	}
	if other {
		l.First = s.From
	}
	// The amount of data after the checkpoints is unknown, so assume a full log.
	l.Room, l.Last = wal.RoomLog, max(written, newest, s.From)+storage.LSN(budget/minRecord)
	return l, true
}
