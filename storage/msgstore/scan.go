package msgstore

import (
	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/memtable"
)

// ScanSubjects wraps [memtable.Table.ScanSubjects]. If the scan has to read the file, the first
// call waits for a running checkpoint, and checks that the file has every subject's summary.
func (s *Store) ScanSubjects(pattern, cursor string, fn func(string, storage.SubjectState)) (next string, err error) {
	if cursor == "" && !memtable.IsComplete(s.Table) {
		if err := s.checkSummaries(); err != nil {
			return "", err
		}
	}
	return s.Table.ScanSubjects(pattern, cursor, fn)
}

// checkSummaries reports damage if the file lacks the summary of any subject. Between checkpoints
// the bbolt bucket of summaries normally has exactly one key per subject. So checkSummaries first
// counts the keys, which is much faster than decoding the summaries.
func (s *Store) checkSummaries() error {
	s.checkpoint.Lock()
	defer s.checkpoint.Unlock()
	if s.Closed() {
		return storage.ErrClosed
	}
	ds := s.disk
	err := ds.view(func(tx *bbolt.Tx) error {
		_, st, _, _, err := ds.readState(tx)
		if err != nil {
			return err
		}
		staged, err := ds.readStaging(tx)
		if err != nil {
			return err
		}
		keys, c := 0, tx.Bucket(bucketSubj).Cursor()
		for k, _ := c.First(); k != nil && keys <= st.Subjects; k, _ = c.Next() {
			keys++
		}
		if keys == st.Subjects && staged.begun == staged.swept {
			return nil
		}
		return ds.addUp(tx, s.Closed)
	})
	memtable.Break(s.Table, err) // if err is damage, the table refuses changes from now on
	return err
}
