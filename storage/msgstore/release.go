package msgstore

import (
	"fmt"

	"go.etcd.io/bbolt"

	"petiole/storage/vfs"
)

// Release gives the blocks of free pages back to the file system, until enough reports true or none
// are left. That needs no disk space, so it lets a compaction begin on a full disk. The compaction
// should follow at once, because [Waste] still counts these pages as room. Release does nothing
// where files cannot have holes.
func (s *Store) Release(enough func() bool) error {
	err := s.Install()
	if w, _ := s.Waste(); err == nil && w.Unfreed > 0 {
		err = s.Reclaim(w.Need())
	}
	if err == nil {
		err = s.retireOlderMeta()
	}
	if isNoSpace(err) { // fewer pages count as free then
		err = nil
	}
	for from := uint64(0); err == nil && !enough(); {
		if _, from, err = s.clearStep(from, vfs.Punch); from == 0 {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("release the free pages of %s: %w", s.disk.path, err)
	}
	return nil
}

// retireOlderMeta commits an empty transaction, so that both meta pages list the last one's pages as free.
func (s *Store) retireOlderMeta() error {
	return s.betweenCheckpoints(func() error { return s.disk.update(func(*bbolt.Tx) error { return nil }) })
}

// betweenCheckpoints calls commit, which writes a transaction that leaves the file's content as it is.
func (s *Store) betweenCheckpoints(commit func() error) error {
	s.checkpoint.Lock()
	defer s.checkpoint.Unlock()
	if err := s.writable(); err != nil {
		return err
	}
	err := commit()
	if err == nil {
		err = s.writeHighWater()
	}
	return s.checkWrite(err)
}
