package loss

import (
	"encoding/binary"
	"errors"

	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/wal"
)

// Trimming gives up the oldest files of the log all the time, so the log alone cannot tell that
// somebody else has removed them, or all of it. The meta database says from where on its records
// are needed:
//
//	bucket "log", key "begin"   log id u32 LE │ LSN u64 LE
//
// That is written before files are given up. After a clean stop that needs nothing of the log
// there is no such entry: an older version of the program, which does not know it, may trim the
// log, and that is no damage.
const (
	bucketLog = "log"
	keyBegin  = "begin"
)

// Start is where a log has to begin. The zero value says nothing.
type Start struct {
	Log  uint32      // its id
	From storage.LSN // 0: there is no entry
}

// ReadStart reads the entry of the meta database.
func ReadStart(meta *metadb.DB) (Start, error) {
	b, err := meta.Get(bucketLog, keyBegin)
	if errors.Is(err, storage.ErrNotFound) {
		return Start{}, nil
	}
	if err == nil && len(b) != 12 {
		err = &storage.CorruptError{File: meta.Path(), Reason: "where the log begins makes no sense"}
	}
	if err != nil {
		return Start{}, err
	}
	return Start{binary.LittleEndian.Uint32(b), storage.LSN(binary.LittleEndian.Uint64(b[4:]))}, nil
}

// Write writes the entry, or removes it if there is to be none.
func (s Start) Write(meta *metadb.DB) error {
	if s.From == 0 {
		return meta.Put(bucketLog, metadb.KV{Key: keyBegin})
	}
	v := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint32(nil, s.Log), uint64(s.From))
	return meta.Put(bucketLog, metadb.KV{Key: keyBegin, Value: v})
}

// Replaced reports whether the log that was in use is gone as a whole, and this is another.
func (s Start) Replaced(log uint32) bool { return s.From != 0 && s.Log != log }

// Missing returns which records are missing before those that a log has. Both are 0 without
// any. If all of the log is missing, last alone is.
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

// End returns what is lost if a log ends before what is known to have been in it, or is another
// one. written is its last record, newest the last one that was checkpointed, and budget how many
// octets it may have had.
func (s Start) End(log uint32, written, newest storage.LSN, budget int64) (l wal.Lost, short bool) {
	other := s.Replaced(log)
	if written >= newest && written+1 >= s.From && !other {
		return l, false
	}
	l = wal.Lost{First: written + 1, Last: newest, Uncertain: true}
	if s.From == 0 {
		return l, true // it was not in use
	}
	if other {
		l.First = s.From
	}
	// Nothing tells how much there was behind the checkpoints.
	l.Room, l.Last = wal.RoomLog, max(written, newest, s.From)+storage.LSN(budget/minRecord)
	return l, true
}
