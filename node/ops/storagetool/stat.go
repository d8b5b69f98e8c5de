package storagetool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/catalog"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/wal"
)

// Stat describes a store's disk usage. Sizes are in bytes.
type Stat struct {
	StoreDir  string       `json:"store_dir"`
	Streams   []StreamStat `json:"streams"`
	Log       LogStat      `json:"log"`
	MetaBytes int64        `json:"meta_bytes"` // size of meta.db
	// BallastBytes is the size of the disk reserve, which is released when the disk is full.
	// ParkedFiles is the number of damaged files that repairs have quarantined, and ParkedBytes is
	// their total size.
	BallastBytes int64    `json:"ballast_bytes"`
	ParkedBytes  int64    `json:"parked_bytes"`
	ParkedFiles  int      `json:"parked_files"`
	Total        Total    `json:"total"`
	Damage       []string `json:"damage,omitempty"` // damage found while reading the sizes; only Verify searches the whole store
	// Written is the store's lifetime write volume, as last saved. Amplification is the bytes
	// written per byte of messages.
	Written       jetstream.Written `json:"written"`
	Amplification float64           `json:"write_amplification"`
}

// StreamStat describes a stream's file. After a stop without a checkpoint, some messages are only
// in the log. They are counted in LogRecords, and in no other field.
type StreamStat struct {
	Name   string `json:"name"`
	Group  uint64 `json:"group"`
	Memory bool   `json:"memory,omitempty"` // the stream is kept in memory and has no file
	// Damaged says that the file cannot be read. Pending says that the file does not exist yet and
	// will be built from the log. In both cases the following fields are 0, except File and
	// LogRecords.
	Damaged  bool    `json:"damaged,omitempty"`
	Pending  bool    `json:"pending,omitempty"`
	Messages uint64  `json:"messages"`
	First    uint64  `json:"first"`
	Last     uint64  `json:"last"`
	Bytes    uint64  `json:"bytes"`         // size of the messages, as counted against the stream's limits
	File     int64   `json:"file_bytes"`    // length of msgs.db
	Free     int64   `json:"free_bytes"`    // bytes in the file's pages that are free for reuse
	Reserved int64   `json:"ahead_bytes"`   // allocated at the file's end, but not used yet
	PerMsg   float64 `json:"bytes_per_msg"` // bytes in used pages per message; 0 if there are no messages
	// Space is File divided by Bytes, and Wasted is their difference. Both are 0 without messages.
	Space   float64 `json:"space_amplification"`
	Wasted  int64   `json:"wasted_bytes"`
	Applied uint64  `json:"applied_lsn"`
	// Compact says that the file is worth compacting. CompactNeeds is the free disk space that
	// compacting requires, and DiskFree is the free space that the file system has.
	Compact      bool  `json:"compaction_due"`
	CompactNeeds int64 `json:"compaction_needs_bytes,omitempty"`
	DiskFree     int64 `json:"disk_free_bytes,omitempty"`
	// Compressed says that the stream has stored messages with compression on.
	Compressed bool `json:"compressed,omitempty"`
	// LogRecords counts the stream's records that are in the log only.
	LogRecords uint64 `json:"log_records"`
}

// LogStat describes the disk usage of the write-ahead log.
type LogStat struct {
	Segments      int    `json:"segments"` // number of live segments
	Bytes         int64  `json:"bytes"`    // bytes that headers and batches take in those segments
	Preallocated  int64  `json:"preallocated_bytes"`
	Spares        int    `json:"spare_segments"`
	SpareBytes    int64  `json:"spare_bytes"`
	Records       uint64 `json:"records"`
	Oldest        uint64 `json:"oldest_lsn"` // LSN of the oldest record; 0 if the log has none
	Newest        uint64 `json:"newest_lsn"`
	CleanShutdown bool   `json:"clean_shutdown"`
}

// Total holds the sums over the whole store.
type Total struct {
	Messages uint64 `json:"messages"`
	Content  uint64 `json:"content_bytes"` // size of the messages, as counted against the streams' limits
	Used     int64  `json:"used_bytes"`    // bytes in use, in all files
	Reserved int64  `json:"reserved_bytes"`
	Disk     int64  `json:"file_bytes"` // total length of all files, including space that is allocated but unused
	// PerContent is Used divided by Content, or 0 without messages.
	PerContent float64 `json:"used_per_content"`
}

// Stat reports the store's disk usage. It reads the log and the counters stored in each stream's
// file.
func (s *Store) Stat() (*Stat, error) {
	st := &Stat{StoreDir: s.dir, Streams: []StreamStat{}}
	records, err := s.streams()
	if err != nil {
		if !errors.Is(err, storage.ErrCorrupt) && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		st.Damage = append(st.Damage, err.Error())
	}
	if fi, err := os.Stat(s.path("meta.db")); err == nil {
		st.MetaBytes = fi.Size()
	}
	if fi, err := os.Stat(s.path("ballast")); err == nil {
		st.BallastBytes = fi.Size()
	}
	if st.ParkedFiles, st.ParkedBytes, err = s.parked(); err != nil {
		return nil, err
	}
	at := map[storage.GroupID]int{}
	gone := map[storage.GroupID]error{} // streams without a file
	for _, r := range records {
		ss := StreamStat{Name: r.Name, Group: uint64(r.Group), Memory: r.Memory, Compressed: r.Compressed}
		if !r.Memory {
			info, err := msgstore.Inspect(s.path(r.Dir))
			switch {
			case err == nil:
				ss.Compressed = ss.Compressed || info.Compressed
				if err := s.statCompaction(&ss, r, info); err != nil {
					return nil, err
				}
			case errors.Is(err, fs.ErrNotExist):
				gone[r.Group] = err
			case errors.Is(err, storage.ErrCorrupt):
				ss.Damaged = true
				st.Damage = append(st.Damage, err.Error())
			default:
				return nil, fmt.Errorf("stream %q: %w", r.Name, err)
			}
			if fi, err := os.Stat(s.file(r)); err == nil {
				info.Size = fi.Size()
			}
			ss.Messages, ss.First, ss.Last, ss.Bytes = info.State.Msgs, info.State.First, info.State.Last, info.State.Bytes
			ss.File, ss.Free, ss.Reserved, ss.Applied = info.Size, info.Free, info.Ahead, uint64(info.Applied)
			if ss.Messages > 0 {
				ss.PerMsg = float64(ss.File-ss.Free-ss.Reserved) / float64(ss.Messages)
				ss.Space = float64(ss.File) / float64(ss.Bytes)
				ss.Wasted = max(ss.File-int64(ss.Bytes), 0)
			}
		}
		at[r.Group] = len(st.Streams)
		st.Streams = append(st.Streams, ss)
	}
	created, err := s.statLog(st, at)
	if err != nil {
		return nil, err
	}
	for i := range st.Streams {
		ss := &st.Streams[i]
		err := gone[storage.GroupID(ss.Group)]
		ss.Pending = err != nil && created[storage.GroupID(ss.Group)]
		ss.Damaged = ss.Damaged || err != nil && !ss.Pending
		if err != nil && ss.Damaged {
			st.Damage = append(st.Damage, err.Error())
		}
	}
	if w, err := s.written(); err == nil { // if the write counters in meta.db are unreadable, report them as 0
		st.Written, st.Amplification = w, w.Amplification()
	}
	t := &st.Total
	for i := range st.Streams {
		ss := &st.Streams[i]
		t.Messages += ss.Messages
		t.Content += ss.Bytes
		t.Reserved += ss.Free + ss.Reserved
		t.Disk += ss.File
	}
	t.Reserved += st.Log.Preallocated + st.Log.SpareBytes + st.BallastBytes
	t.Disk += st.Log.Bytes + st.Log.Preallocated + st.Log.SpareBytes + st.MetaBytes + st.BallastBytes + st.ParkedBytes
	t.Used = t.Disk - t.Reserved - st.ParkedBytes
	if t.Content > 0 {
		t.PerContent = float64(t.Used) / float64(t.Content)
	}
	return st, nil
}

// parked returns the number and size of the files that repairs have quarantined.
func (s *Store) parked() (files int, n int64, err error) {
	err = s.walk(func(name string, fi fs.FileInfo) error {
		name = strings.TrimPrefix(name, "streams/") // if streams/ is on another file system, its quarantined files are in streams/parked/
		if fi.Mode().IsRegular() && (strings.HasPrefix(name, "parked/") || strings.Contains(path.Base(name), ".damaged-")) {
			files++
			n += fi.Size()
		}
		return nil
	})
	return files, n, err
}

// statCompaction determines whether a stream's file is worth compacting, and whether there is room
// for that.
func (s *Store) statCompaction(ss *StreamStat, r catalog.Stream, info msgstore.Info) error {
	w := info.Waste()
	ss.Compact = w.Worth
	if !w.Worth {
		return nil
	}
	free, err := s.free(s.path(r.Dir))
	if err != nil {
		return fmt.Errorf("stream %q: get the free disk space: %w", r.Name, err)
	}
	ss.CompactNeeds, ss.DiskFree = w.Need(), free
	return nil
}

// statLog adds the log's disk usage to st. It returns the groups whose creation record is still in
// the log.
func (s *Store) statLog(st *Stat, at map[storage.GroupID]int) (created map[storage.GroupID]bool, err error) {
	l := &st.Log
	created = map[storage.GroupID]bool{}
	info, err := wal.Scan(s.path("wal"), func(r wal.Record) error {
		if l.Oldest == 0 {
			l.Oldest = uint64(r.LSN)
		}
		l.Newest = uint64(r.LSN)
		l.Records++
		noteCreated(created, r)
		if i, ok := at[r.Group]; ok && uint64(r.LSN) > st.Streams[i].Applied {
			st.Streams[i].LogRecords++
		}
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) {
		st.Damage = append(st.Damage, err.Error())
		return created, nil
	}
	if err != nil {
		return created, err
	}
	for _, g := range info.Segments {
		l.Bytes += g.Used
		l.Preallocated += g.Size - g.Used
		l.CleanShutdown = g.Closed
	}
	for _, f := range info.Spares {
		l.SpareBytes += f.Size
	}
	l.Segments, l.Spares = len(info.Segments), len(info.Spares)
	for _, d := range info.Damage {
		st.Damage = append(st.Damage, d.Error())
	}
	return created, nil
}
