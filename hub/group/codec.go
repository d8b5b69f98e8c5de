package group

import (
	"encoding/binary"
	"errors"

	pb "go.etcd.io/raft/v3/raftpb"
)

var errMalformed = errors.New("malformed data")

// decoder reads fields from a buffer. After the first error all fields are zero.
type decoder struct {
	b   []byte
	err error
}

func (d *decoder) fail() { d.b, d.err = nil, errMalformed }

func (d *decoder) uint() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.b = d.b[n:]
	return v
}

// count reads the length of a list whose items take at least size bytes each.
func (d *decoder) count(size int) int {
	n := d.uint()
	if n > uint64(len(d.b)/size) {
		d.fail()
		return 0
	}
	return int(n)
}

// bytes returns a part of the buffer.
func (d *decoder) bytes() []byte {
	n := d.count(1)
	b := d.b[:n:n]
	d.b = d.b[n:]
	return b
}

func (d *decoder) list() (vs []uint64) {
	for range d.count(1) {
		vs = append(vs, d.uint())
	}
	return vs
}

func (d *decoder) conf() *pb.ConfState {
	return &pb.ConfState{
		Voters: d.list(), Learners: d.list(), VotersOutgoing: d.list(), LearnersNext: d.list(), AutoLeave: new(false),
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

// commands splits an entry, which holds each command behind its length.
func commands(e *pb.Entry) ([][]byte, error) {
	if !hasCommands(e) {
		return nil, nil
	}
	n := 0
	for d := (decoder{b: e.Data}); len(d.b) > 0; n++ {
		d.bytes()
	}
	d, all := decoder{b: e.Data}, make([][]byte, n)
	for i := range all {
		all[i] = d.bytes()
	}
	return all, d.err
}

// decodeConfChange reads the protocol buffer that raft makes of a change of members.
func decodeConfChange(data []byte) (*pb.ConfChangeV2, error) {
	const transition, change, changeType, changeNode = 1 << 3, 2<<3 | 2, 1 << 3, 2 << 3
	cc, d := &pb.ConfChangeV2{}, decoder{b: data}
	for len(d.b) > 0 {
		switch d.uint() {
		case transition:
			cc.Transition = new(pb.ConfChangeTransition(d.uint()))
		case change:
			c, fields := &pb.ConfChangeSingle{}, decoder{b: d.bytes()}
			for len(fields.b) > 0 {
				switch fields.uint() {
				case changeType:
					c.Type = new(pb.ConfChangeType(fields.uint()))
				case changeNode:
					c.NodeId = new(fields.uint())
				default:
					fields.fail()
				}
			}
			if fields.err != nil {
				d.fail()
			}
			cc.Changes = append(cc.Changes, c)
		default:
			d.fail()
		}
	}
	return cc, d.err
}
