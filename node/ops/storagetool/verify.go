package storagetool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/loss"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/msgstore"
	"petiole/storage/wal"
)

// Report is what Verify found.
type Report struct {
	StoreDir   string   `json:"store_dir"`
	Segments   int      `json:"segments"` // log segments read
	Records    uint64   `json:"records"`  // intact log records
	Streams    int      `json:"streams"`  // streams whose files were read
	Messages   uint64   `json:"messages"` // messages in those files, according to the counters stored in them
	MetaValues int      `json:"meta_entries"`
	Damage     []Damage `json:"damage"`
	Notes      []string `json:"notes,omitempty"` // findings that are not damage

	salvage string // the remedy text to show for a damaged stream file
}

// Damage describes one damaged place.
type Damage struct {
	File    string `json:"file"`
	Stream  string `json:"stream,omitempty"`
	Offset  *int64 `json:"offset,omitempty"` // offset in the file, if known; always set for the log
	Seq     uint64 `json:"seq,omitempty"`    // sequence of the damaged message, if any
	Problem string `json:"problem"`
	Remedy  string `json:"remedy"`
}

// Remedies for damage.
const (
	remedyRestore = "check the disk, then restore the whole store directory from a backup, or move it away to start empty"
	remedyLog     = "check the disk, then start the program: it keeps all intact data, and reports which messages are lost; or restore the whole store directory from a backup"
	remedyMessage = "the message is lost and readers skip it: publish it again if you have a copy; check the disk"
	remedyRebuilt = "nothing to do: it is rebuilt from the messages when the program starts or next checkpoints; check the disk"
	remedyMissing = "restore it from a backup, with the rest of the store directory that belongs to it"
	remedyFloor   = "nothing to do: the next checkpoint of the stream rewrites it; check the disk"
	remedyMeta    = "check the disk, then start the program: it keeps what is intact of the file and takes the streams from their directories; or restore the whole store directory from a backup"
)

// remedySalvage returns the remedy for a damaged stream file.
func (s *Store) remedySalvage() string {
	return "check the disk, then run " + s.command("salvage") + ": it keeps everything whose checksum is right; or restore a backup"
}

// Verify reads and checks the whole store: the log's structure and checksums, and every value in
// meta.db and the stream files. It checks that summaries and indexes agree with the messages, and
// the files with each other. It skips unused bytes (padding, free pages, reserved space).
func (s *Store) Verify() (*Report, error) {
	r := &Report{StoreDir: s.dir, Damage: []Damage{}, salvage: s.remedySalvage()}
	records, err := s.verifyMeta(r)
	if err != nil {
		return nil, err
	}
	oldest, newest, created, err := s.verifyLog(r)
	if err != nil {
		return nil, err
	}
	for _, rec := range records {
		if rec.Memory {
			continue
		}
		if rec.Replicated {
			if err := s.verifyReplica(r, rec); err != nil {
				return nil, err
			}
			continue
		}
		info, err := s.verifyFile(rec.Name, s.path(rec.Dir), func(err error) {
			var stale *msgstore.StaleError
			if errors.As(err, &stale) && !stale.Foreign && oldest != 0 && oldest <= stale.Applied+1 {
				r.Notes = append(r.Notes, fmt.Sprintf("%s is older than it has been; the log goes on where it ends, and brings it up to date.", stale.File))
				return
			}
			r.add(rec.Name, s.file(rec), err)
		})
		switch {
		case err == nil:
			r.Streams++
			r.Messages += info.State.Msgs
		case errors.Is(err, storage.ErrCorrupt):
			r.add(rec.Name, s.file(rec), err)
		case errors.Is(err, fs.ErrNotExist):
			if !created[rec.Group] { // a missing file is not damage if the log has the stream's creation record: the next start rebuilds it
				r.Damage = append(r.Damage, Damage{
					File: s.file(rec), Stream: rec.Name,
					Problem: "the file is gone, and the log does not reach back to the stream's creation", Remedy: remedyMissing,
				})
			}
		default:
			return nil, fmt.Errorf("stream %q: %w", rec.Name, err)
		}
		if info.Applied > newest {
			r.Damage = append(r.Damage, Damage{
				File: s.path("wal"), Stream: rec.Name, Remedy: remedyMissing,
				Problem: fmt.Sprintf("the log ends at record %d, but the stream has been checkpointed at %d: this is not the log of this store, or its end is lost", newest, info.Applied),
			})
		}
	}
	return r, s.verifyClusterLog(r)
}

func (s *Store) verifyFile(stream, dir string, found func(error)) (msgstore.Info, error) {
	return msgstore.VerifyWithProgress(dir, found, s.Progress.step("verifying "+stream))
}

// BeyondSalvage returns the damage that salvaging stream files cannot repair.
func (s *Store) BeyondSalvage() ([]Damage, error) {
	r := &Report{salvage: s.remedySalvage()}
	if _, err := s.verifyMeta(r); err != nil {
		return nil, err
	}
	if _, _, _, err := s.verifyLog(r); err != nil {
		return nil, err
	}
	return r.Damage, nil
}

func (s *Store) file(rec catalog.Stream) string {
	return filepath.Join(s.path(rec.Dir), msgstore.FileName)
}

// add records err, which a storage package returned for file, as a finding. It records at most one
// error about a file's page structure, because one bad page causes many such errors.
func (r *Report) add(stream, file string, err error) {
	d := Damage{File: file, Stream: stream, Problem: err.Error(), Remedy: remedyRestore}
	var ce *storage.CorruptError
	var le *wal.CorruptError
	var stale *msgstore.StaleError
	switch {
	case errors.As(err, &stale):
		d.Remedy = remedyMissing
	case errors.As(err, &le):
		d.File, d.Offset, d.Problem, d.Remedy = le.File, &le.Offset, le.Reason, remedyLog
	case errors.As(err, &ce):
		d.File, d.Seq, d.Problem = ce.File, ce.Seq, ce.Reason
		if ce.Seq != 0 {
			d.Remedy = remedyMessage
		}
		if msgstore.Rebuilt(err) {
			d.Remedy = remedyRebuilt
		}
		switch filepath.Base(ce.File) {
		case "meta.db":
			d.Remedy = remedyMeta
		case msgstore.HighWaterFile:
			d.Remedy = remedyFloor
		case msgstore.FileName:
			if d.Remedy == remedyRestore {
				d.Remedy = r.salvage
			}
		}
	case errors.Is(err, wal.ErrFormat):
		d.Remedy = "verify with the program version that wrote it"
	}
	if slices.ContainsFunc(r.Damage, func(o Damage) bool {
		return o.File == d.File && o.Seq == d.Seq && (o.Problem == d.Problem && d.Offset == nil || storage.StructureDamage(o.Problem) && storage.StructureDamage(d.Problem))
	}) {
		return
	}
	r.Damage = append(r.Damage, d)
}

func (s *Store) verifyMeta(r *Report) ([]catalog.Stream, error) {
	path := s.path("meta.db")
	meta, err := metadb.OpenReadOnly(path)
	switch {
	case errors.Is(err, storage.ErrCorrupt):
		r.add("", path, err)
		return nil, nil
	case errors.Is(err, fs.ErrNotExist):
		r.Damage = append(r.Damage, Damage{File: path, Problem: "the file is gone, and with it the list of streams", Remedy: remedyMeta})
		return nil, nil
	case err != nil:
		return nil, err
	}
	before := len(r.Damage)
	r.MetaValues = meta.Verify(func(err error) { r.add("", path, err) })
	records, err := catalog.Streams(meta)
	if err != nil && len(r.Damage) == before {
		r.Damage = append(r.Damage, Damage{File: path, Problem: err.Error(), Remedy: remedyMeta})
	}
	if err != nil {
		r.Notes = append(r.Notes, "The streams' files have not been read, because meta.db does not list them.")
	}
	return records, meta.Close()
}

// noteCreated adds a group to created if rec is the record that creates that group's stream.
func noteCreated(created map[storage.GroupID]bool, rec wal.Record) {
	var c command.StreamCreate
	if rec.Group == storage.MetaGroup && c.Decode(rec.Data) == nil {
		created[storage.GroupID(c.Group)] = true
	}
}

// verifyLog checks the log. It returns the LSNs of the first and the last record, and the groups
// whose creation record is still in the log. oldest is 0 if the log has no records.
func (s *Store) verifyLog(r *Report) (oldest, newest storage.LSN, created map[storage.GroupID]bool, err error) {
	created = map[storage.GroupID]bool{}
	dir := s.path("wal")
	info, err := wal.Scan(dir, func(rec wal.Record) error {
		r.Records++
		if oldest == 0 {
			oldest = rec.LSN
		}
		noteCreated(created, rec)
		return nil
	})
	if errors.Is(err, os.ErrNotExist) {
		r.Damage = append(r.Damage, Damage{File: dir, Problem: "the log is gone", Remedy: remedyLog})
		return 0, ^storage.LSN(0), created, nil // return the highest possible LSN, so that no stream is also reported as being ahead of the log
	}
	if err != nil {
		return 0, 0, nil, err
	}
	r.Segments = len(info.Segments)
	for _, d := range info.Damage {
		r.add("", dir, d)
	}
	for _, g := range info.Segments {
		newest = max(newest, g.Next-1)
		if g.Torn {
			r.Notes = append(r.Notes, fmt.Sprintf("%s ends in a batch that a stop tore at offset %d; it was never acknowledged, and the next start cuts it off.", g.File, g.Used))
		}
	}
	if len(info.Damage) > 0 {
		newest = ^storage.LSN(0) // the log's end is uncertain, so do not report any stream as ahead of it
	}
	if err := s.verifyBegin(r, info); err != nil {
		return 0, 0, nil, err
	}
	return oldest, newest, created, nil
}

// verifyBegin checks that the log starts where meta.db says.
func (s *Store) verifyBegin(r *Report, info *wal.Info) error {
	meta, err := metadb.OpenReadOnly(s.path("meta.db"))
	if errors.Is(err, storage.ErrCorrupt) || errors.Is(err, fs.ErrNotExist) {
		return nil // the damaged or missing meta.db has already been reported
	} else if err != nil {
		return err
	}
	begin, err := loss.ReadStart(meta)
	if from, last := begin.Missing(info); from != 0 {
		d := Damage{File: s.path("wal"), Remedy: remedyLog, Problem: fmt.Sprintf("the log is gone: records from %d on", from)}
		if last != 0 {
			d.Problem = fmt.Sprintf("the oldest files of the log are missing: records %d to %d", from, last)
		}
		r.Damage = append(r.Damage, d)
	}
	if errors.Is(err, storage.ErrCorrupt) {
		err = nil
	}
	return errors.Join(err, meta.Close())
}
