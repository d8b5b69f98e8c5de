package storagetool

import (
	"cmp"
	"errors"
	"io/fs"
	"slices"

	"petiole/internal/jetstream/catalog"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/msgstore"
	"petiole/storage/wal"
)

// Positions says how far a store's records have advanced through these states:
//
//	appended ─► written ─► durable ─► applied
//
// Records that were appended but not written are not in the files, and were never acknowledged.
type Positions struct {
	Oldest  storage.LSN `json:"oldest_lsn"`  // first record in the log; 0 if it is empty
	Written storage.LSN `json:"written_lsn"` // the last record in the log's files
	// Durable is the last record that the log's files prove to be synced. The proof is a batch
	// header, which names the last record synced before the batch, or a segment footer or
	// clean-stop mark, which covers all earlier records. Later records, up to Written, may be
	// synced too.
	Durable storage.LSN `json:"durable_lsn"`
	// End says how the log ends: "clean" with a clean-stop mark, "torn" with an incomplete batch
	// that was never acknowledged, or else "open".
	End    string          `json:"end"`
	Groups []GroupPosition `json:"groups"`
	Damage []string        `json:"damage,omitempty"` // damage found while reading the positions; only Verify searches the whole store
}

// GroupPosition holds the log positions of one group. A group is either a stream or the meta group,
// which keeps the list of streams.
type GroupPosition struct {
	Group   storage.GroupID `json:"group"`
	Stream  string          `json:"stream"`      // stream name; "(meta)" for the meta group; "" if the name is no longer known
	Written storage.LSN     `json:"written_lsn"` // the group's last record in the log; 0 if it has none
	Durable storage.LSN     `json:"durable_lsn"` // the group's last record that is known to be synced
	// Applied is the LSN of the group's last checkpoint. The next start replays later records.
	// Floor is the LSN in the stream's high-water mark file, or 0 for the meta group. If Applied is
	// below Floor, the stream's file has been replaced by an older copy.
	Applied storage.LSN `json:"applied_lsn"`
	Floor   storage.LSN `json:"floor_lsn"`
	// Pending counts the group's records after Applied.
	Pending uint64 `json:"pending_records"`
}

// Positions reads the positions of the log and of all groups.
func (s *Store) Positions() (*Positions, error) {
	p := &Positions{Groups: []GroupPosition{}}
	met := func(err error) error {
		if errors.Is(err, storage.ErrCorrupt) || errors.Is(err, fs.ErrNotExist) {
			p.Damage = append(p.Damage, err.Error())
			return nil
		}
		return err
	}
	at := map[storage.GroupID]*GroupPosition{storage.MetaGroup: {Group: storage.MetaGroup, Stream: "(meta)"}}
	records, err := s.streams()
	if err := met(err); err != nil {
		return nil, err
	}
	if err == nil {
		if at[storage.MetaGroup].Applied, err = s.metaApplied(); met(err) != nil {
			return nil, err
		}
	}
	missing := map[storage.GroupID]error{} // streams without a file; that is not damage if the log still has the record that created the stream
	for _, r := range records {
		g := &GroupPosition{Group: r.Group, Stream: r.Name}
		at[r.Group] = g
		if r.Memory {
			continue
		}
		info, err := msgstore.Inspect(s.path(r.Dir))
		if errors.Is(err, fs.ErrNotExist) {
			missing[r.Group] = err
		} else if err := met(err); err != nil {
			return nil, err
		}
		g.Applied = info.Applied
		floor, err := msgstore.ReadHighWaterMark(s.path(r.Dir))
		if errors.Is(err, fs.ErrNotExist) && g.Applied == 0 {
			err = nil // the high-water mark file does not exist before the first checkpoint
		}
		if err := met(err); err != nil {
			return nil, err
		}
		g.Floor = floor.Applied
	}
	// The durable position is known only after the whole log has been read.
	lsns := map[storage.GroupID][]storage.LSN{}
	created := map[storage.GroupID]bool{}
	info, err := wal.Scan(s.path("wal"), func(r wal.Record) error {
		if p.Oldest == 0 {
			p.Oldest = r.LSN
		}
		p.Written = r.LSN
		noteCreated(created, r)
		g := at[r.Group]
		if g == nil {
			g = &GroupPosition{Group: r.Group}
			at[r.Group] = g
		}
		g.Written = r.LSN
		if r.LSN > g.Applied {
			g.Pending++
		}
		// To bound memory, keep only the group's latest LSNs. Its earlier records are certainly
		// durable.
		if l := append(lsns[r.Group], r.LSN); len(l) > maxUnsure {
			lsns[r.Group] = append(l[:0], l[len(l)-maxUnsure/2:]...)
		} else {
			lsns[r.Group] = l
		}
		return nil
	})
	if met(err) != nil {
		return nil, err
	}
	for _, r := range records {
		if err := missing[r.Group]; err != nil && !created[r.Group] {
			p.Damage = append(p.Damage, err.Error())
		}
	}
	p.End = "open"
	if info != nil {
		for i, g := range info.Segments {
			last := i == len(info.Segments)-1
			p.Durable = max(p.Durable, g.Durable)
			if g.Sealed || last && g.Closed {
				p.Durable = max(p.Durable, g.Next-1)
			}
			if last && g.Closed {
				p.End = "clean"
			} else if last && g.Torn {
				p.End = "torn"
			}
		}
		for _, d := range info.Damage {
			p.Damage = append(p.Damage, d.Error())
		}
	}
	for id, g := range at {
		if n, _ := slices.BinarySearch(lsns[id], p.Durable+1); n > 0 {
			g.Durable = lsns[id][n-1]
		}
		p.Groups = append(p.Groups, *g)
	}
	slices.SortFunc(p.Groups, func(a, b GroupPosition) int { return cmp.Compare(a.Group, b.Group) })
	return p, nil
}

// maxUnsure bounds the LSNs that are kept per group to find its last durable record. A process
// never has that many unsynced records.
const maxUnsure = 1 << 17

func (s *Store) metaApplied() (storage.LSN, error) {
	meta, err := metadb.OpenReadOnly(s.path("meta.db"))
	if err != nil {
		return 0, err
	}
	lsn, err := catalog.Applied(meta)
	return lsn, errors.Join(err, meta.Close())
}
