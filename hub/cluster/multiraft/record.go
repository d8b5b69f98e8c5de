package multiraft

import (
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/internal/base/varint"
	"petiole/storage"
)

// The records of the shared log. Numbers are varints. A new layout needs a new kind.
//
//	all            kind, replica checksum, group, replica, term, vote, commit, index, term of that index
//	entry, copy    ..., term of the previous entry, type, data
//	restart point  ..., base index, base term, floor, flags, members
//
// Entries and restart points both include the replica's term, vote and last entry. So the newest
// such record shows the replica's hard state, even if earlier records are lost.
const (
	kindEntry = 1 + iota // an entry that becomes the last one in the replica's log
	kindCopy             // an entry that was copied to the end of the shared log, so that the segment with the original can be deleted
	kindRestartPoint
)

// The flags of a restartPoint record.
const (
	replicaLost = 1 << iota
	replicaRemoved
	replicaRecovered
	replicaRestored // set with replicaLost if the node was restored from a backup
	replicaDiverged // set with replicaLost if the replica has committed entries that its leader lacks
)

// entryID identifies an entry. Equal ids mean equal entries with equal predecessors.
type entryID struct{ index, term uint64 }

type hardState struct{ term, vote, commit uint64 }

// restartPoint records where a replica's replay begins after a restart. The log must keep all
// entries above base.
type restartPoint struct {
	base  entryID       // replay begins after this entry; zero until a replica that joined has installed a snapshot
	conf  *pb.ConfState // the group's members as of the entry base
	floor uint64        // the state machine must have applied at least this index to contain all commands up to the entry base
	flags uint64
}

type record struct {
	kind     uint64
	checksum uint32
	group    ID
	self     ReplicaID
	hard     hardState
	id       entryID

	prevTerm     uint64
	entry        *pb.Entry
	restartPoint restartPoint
}

// appendHead encodes all of the record except an entry's data.
func (r *record) appendHead(b []byte) []byte {
	b = appendUints(b, r.kind, uint64(r.checksum), uint64(r.group), uint64(r.self),
		r.hard.term, r.hard.vote, r.hard.commit, r.id.index, r.id.term)
	if p := &r.restartPoint; r.kind == kindRestartPoint {
		return appendConf(appendUints(b, p.base.index, p.base.term, p.floor, p.flags), p.conf)
	}
	return appendUints(b, r.prevTerm, uint64(r.entry.GetType()))
}

func decodeRecord(b []byte) (record, error) {
	d := varint.NewReader(b)
	r := record{
		kind:     d.Uint(),
		checksum: uint32(d.Uint()),
		group:    ID(d.Uint()),
		self:     ReplicaID(d.Uint()),
		hard:     hardState{d.Uint(), d.Uint(), d.Uint()},
		id:       entryID{d.Uint(), d.Uint()},
	}
	switch r.kind {
	case kindEntry, kindCopy:
		r.prevTerm = d.Uint()
		kind := pb.EntryType(d.Uint())
		r.entry = newEntry(r.id, kind, d.Rest())
	case kindRestartPoint:
		r.restartPoint = restartPoint{
			base:  entryID{d.Uint(), d.Uint()},
			floor: d.Uint(),
			flags: d.Uint(),
			conf:  readConf(&d),
		}
	default:
		return r, fmt.Errorf("a newer version wrote a record of kind %d; run that version: %w", r.kind, storage.ErrFormat)
	}
	return r, readErr(&d)
}
