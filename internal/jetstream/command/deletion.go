package command

import "encoding/binary"

// Deletion is one of the commands of the kind [KindDeleteMsg]: [*DeleteMsg], [*EraseRemoved] or [*ErasureDone].
//
//	record = kind | sequence uvarint | [flag | content]
//
// The latter two have the sequence 0, which no message has. So a program that does not know them removes nothing.
type Deletion interface {
	AppendTo(dst []byte) []byte
}

// The flags of a Deletion.
const (
	deleteErase    = 1
	deleteProgress = 2
	deleteForget   = 3
)

// DeleteMsg removes one message.
type DeleteMsg struct {
	Seq uint64
	// Erase requests that the message be overwritten on disk. It needs a sequence.
	Erase bool
	// Forget lets the message's ID be used again. Only a stream of orders obeys it, and earlier programs ignore it.
	Forget bool
}

// EraseRemoved requests that all messages which the stream has removed be overwritten on disk.
type EraseRemoved struct{}

// ErasureDone says what all replicas have overwritten.
type ErasureDone struct {
	Progress []byte // as package erasure encodes it
}

// AppendTo appends the record to dst.
func (c *DeleteMsg) AppendTo(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, byte(KindDeleteMsg)), c.Seq)
	switch {
	case c.Erase:
		return append(dst, deleteErase)
	case c.Forget:
		return append(dst, deleteForget)
	}
	return dst
}

// AppendTo appends the record to dst.
func (*EraseRemoved) AppendTo(dst []byte) []byte {
	return append(dst, byte(KindDeleteMsg), 0, deleteErase)
}

// AppendTo appends the record to dst.
func (c *ErasureDone) AppendTo(dst []byte) []byte {
	return append(append(dst, byte(KindDeleteMsg), 0, deleteProgress), c.Progress...)
}

// DecodeDeletion reads a record.
func DecodeDeletion(b []byte) (Deletion, error) {
	r := newReader(b, KindDeleteMsg)
	seq, rest := r.Uint(), r.Rest()
	var flag byte
	if len(rest) > 0 {
		flag = rest[0]
	}
	switch {
	case r.Failed():
		return nil, malformed(KindDeleteMsg)
	case seq == 0 && flag == deleteErase:
		return &EraseRemoved{}, nil
	case seq == 0 && flag == deleteProgress:
		return &ErasureDone{Progress: rest[1:]}, nil
	}
	return &DeleteMsg{Seq: seq, Erase: flag == deleteErase, Forget: flag == deleteForget}, nil
}

// Erases reports whether a record of any kind requests that messages be overwritten.
func Erases(record []byte) bool {
	if KindOf(record) != KindDeleteMsg {
		return false
	}
	switch c, _ := DecodeDeletion(record); c := c.(type) {
	case *DeleteMsg:
		return c.Erase
	case *EraseRemoved:
		return true
	}
	return false
}
