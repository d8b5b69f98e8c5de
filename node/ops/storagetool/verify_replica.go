package storagetool

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"petiole/internal/jetstream/catalog"
	"petiole/storage"
	"petiole/storage/wal"
)

const remedyReplica = "check the disk, then start the node: it fetches a copy from another one when it meets the damage, at once with `hub verify`; if no node has one, run `hub recover`"

// verifyReplica checks a replicated stream's files. It does not compare them with the local log,
// because a replica's records are in the cluster's log.
func (s *Store) verifyReplica(r *Report, rec catalog.Stream) error {
	defer r.replaceRemedies(len(r.Damage))
	info, err := s.verifyFile(rec.Name, s.path(rec.Dir), func(err error) { r.add(rec.Name, s.file(rec), err) })
	switch {
	case err == nil:
		r.Streams++
		r.Messages += info.State.Msgs
	case errors.Is(err, storage.ErrCorrupt), errors.Is(err, fs.ErrNotExist):
		r.add(rec.Name, s.file(rec), err)
	default:
		return fmt.Errorf("stream %q: %w", rec.Name, err)
	}
	return nil
}

// verifyClusterLog checks the log of the replicated groups, if there is one.
func (s *Store) verifyClusterLog(r *Report) error {
	defer r.replaceRemedies(len(r.Damage))
	dir := filepath.Join(ClusterDir(s.dir), "log")
	info, err := wal.Scan(dir, func(wal.Record) error { r.Records++; return nil })
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	r.Segments += len(info.Segments)
	for _, d := range info.Damage {
		r.add("", dir, d)
	}
	return nil
}

// replaceRemedies gives the findings in r.Damage[from:] the remedy text for a damaged replica.
// Findings about the high-water mark file keep their own remedy.
func (r *Report) replaceRemedies(from int) {
	for i := from; i < len(r.Damage); i++ {
		if d := &r.Damage[i]; d.Remedy != remedyFloor {
			d.Remedy = remedyReplica
		}
	}
}
