package journal

import (
	"errors"

	"petiole/internal/jetstream/loss"
	"petiole/storage"
	"petiole/storage/vfs"
)

// loadStart reads from the meta database at which LSN the log must begin, so that a replay can
// detect missing log files.
func (j *Journal) loadStart() error {
	b, err := loss.ReadStart(j.meta)
	if errors.Is(err, storage.ErrCorrupt) {
		j.log.Warn("the meta database has lost the log's start position: this start cannot detect missing log files before the oldest one", "err", err)
		return nil
	} else if err != nil {
		return err
	}
	j.start = b
	if b.From != 0 && !b.Replaced(j.wal.ID()) {
		j.wal.Expect(b.From)
	}
	return nil
}

// saveStart records in the meta database that the log must begin at the LSN next. The log calls it
// before it drops earlier records.
func (j *Journal) saveStart(next storage.LSN) error {
	b := loss.Start{Log: j.wal.ID(), From: next}
	if j.closing() && j.start.From == 0 || b == j.start {
		return nil
	}
	err := j.space.With(func() error { return b.Write(j.meta) })
	if err == nil {
		j.start = b
	}
	return err
}

// MarkClean is called before a clean stop. If the callback needed reports that no log record has to
// be kept, MarkClean records that in the meta database. The callback anyParked reports whether
// offline streams have records in spill files. If so, the meta database must keep the versions of
// the replay rules that apply to those records.
func (j *Journal) MarkClean(needed func() storage.LSN, anyParked func() bool) error {
	j.trimMu.Lock()
	defer j.trimMu.Unlock()
	if needed() <= j.Applied() {
		return nil
	}
	var err error
	if !anyParked() {
		err = j.forgetRules()
	}
	if err == nil && j.start.From != 0 {
		err = loss.Start{}.Write(j.meta)
	}
	if vfs.IsNoSpace(err) {
		return nil // a full disk is harmless here: the existing entry in the meta database is still valid
	}
	if err == nil {
		j.start = loss.Start{}
	}
	return err
}
