package multiraft

import (
	"encoding/binary"
	"errors"

	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/internal/base/varint"
)

var errMalformed = errors.New("malformed data")

// readErr returns errMalformed if d has failed, and nil otherwise.
func readErr(d *varint.Reader) error {
	if d.Failed() {
		return errMalformed
	}
	return nil
}

func readUints(d *varint.Reader) (vs []uint64) {
	for range d.Count(1) {
		vs = append(vs, d.Uint())
	}
	return vs
}

func readConf(d *varint.Reader) *pb.ConfState {
	return &pb.ConfState{
		Voters:         readUints(d),
		Learners:       readUints(d),
		VotersOutgoing: readUints(d),
		LearnersNext:   readUints(d),
		AutoLeave:      new(false),
	}
}

func appendUints(b []byte, vs ...uint64) []byte {
	for _, v := range vs {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

func appendBytes(b, data []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(data))), data...)
}

func appendConf(b []byte, c *pb.ConfState) []byte {
	for _, ids := range [...][]uint64{c.Voters, c.Learners, c.VotersOutgoing, c.LearnersNext} {
		b = appendUints(appendUints(b, uint64(len(ids))), ids...)
	}
	return b
}

// bit returns flag if set is true, and 0 otherwise.
func bit(set bool, flag uint64) uint64 {
	if set {
		return flag
	}
	return 0
}

// newEntry builds an entry and its fields in one allocation.
func newEntry(id entryID, kind pb.EntryType, data []byte) *pb.Entry {
	e := &struct {
		pb.Entry
		id   entryID
		kind pb.EntryType
	}{id: id, kind: kind}
	e.Index, e.Term, e.Type, e.Data = &e.id.index, &e.id.term, &e.kind, data
	return &e.Entry
}

func hasCommands(e *pb.Entry) bool { return e.GetType() == pb.EntryNormal && len(e.Data) > 0 }

// commands splits an entry into its length-prefixed commands.
func commands(e *pb.Entry) ([][]byte, error) {
	if !hasCommands(e) {
		return nil, nil
	}
	n := 0
	for d := varint.NewReader(e.Data); d.Len() > 0; n++ {
		d.Bytes()
	}
	d, all := varint.NewReader(e.Data), make([][]byte, n)
	for i := range all {
		all[i] = d.Bytes()
	}
	return all, readErr(&d)
}

// decodeConfChange decodes the protocol buffer in which raft encodes a membership change.
func decodeConfChange(data []byte) (*pb.ConfChangeV2, error) {
	const transition, change, changeType, changeNode = 1 << 3, 2<<3 | 2, 1 << 3, 2 << 3
	cc, d := &pb.ConfChangeV2{}, varint.NewReader(data)
	for d.Len() > 0 {
		switch d.Uint() {
		case transition:
			cc.Transition = new(pb.ConfChangeTransition(d.Uint()))
		case change:
			c, fields := &pb.ConfChangeSingle{}, varint.NewReader(d.Bytes())
			for fields.Len() > 0 {
				switch fields.Uint() {
				case changeType:
					c.Type = new(pb.ConfChangeType(fields.Uint()))
				case changeNode:
					c.NodeId = new(fields.Uint())
				default:
					fields.Fail()
				}
			}
			if fields.Failed() {
				d.Fail()
			}
			cc.Changes = append(cc.Changes, c)
		default:
			d.Fail()
		}
	}
	return cc, readErr(&d)
}
