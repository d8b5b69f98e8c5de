package multiraft

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/base/varint"
	"petiole/storage/replication"
)

// A copy is a state machine that follows a group without being a member. It applies the group's entries under
// their indexes, so [Host.Create] can found another group on copies that have saved the same one.
//
// Each message has a length of four bytes, and travels in checksummed chunks. The source sends one of these,
// and waits for the index that the copy has saved:
//
//	copySnapshot          then the machines' bytes in both directions, then an empty message
//	copyApply, copySave   for each entry with commands: its index, their number, the commands
const (
	copySnapshot = 1
	copyApply    = 2
	copySave     = 3 // the copy also saves its state
)

// CopyConn connects a replica with a copy. Closing the connection ends any call.
type CopyConn struct{ c chunks }

// NewCopyConn wraps either end of a connection.
func NewCopyConn(conn net.Conn) *CopyConn { return newCopyConn(conn, nil) }

// newCopyConn also reports the transfer's progress to p, unless that is nil.
func newCopyConn(conn net.Conn, p *peer) *CopyConn { return &CopyConn{chunks{conn: conn, peer: p}} }

// Send sends a message. The two ends may use it for a greeting of their own.
func (c *CopyConn) Send(message []byte) error {
	_, err := c.c.Write(append(binary.LittleEndian.AppendUint32(nil, uint32(len(message))), message...))
	return err
}

// Receive returns the next message, which the caller may keep.
func (c *CopyConn) Receive() ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(&c.c, head[:]); err != nil {
		return nil, err
	}
	size := binary.LittleEndian.Uint32(head[:])
	if size > MaxFrame {
		return nil, errMalformed
	}
	message := make([]byte, size)
	_, err := io.ReadFull(&c.c, message)
	return message, err
}

// exchange sends a message, and returns the index that the copy has saved.
func (c *CopyConn) exchange(message []byte) (saved uint64, _ error) {
	if err := c.Send(message); err != nil {
		return 0, err
	}
	response, err := c.Receive()
	d := varint.NewReader(response)
	saved = d.Uint()
	return saved, cmp.Or(err, readErr(&d))
}

// Ship replaces the copy's state, and returns the index from which it continues.
func (c *CopyConn) Ship(t *Tail) (uint64, error) {
	c.c.began = time.Now()
	defer func() { c.c.began = time.Time{} }()
	if err := c.Send([]byte{copySnapshot}); err != nil {
		return 0, err
	}
	index, err := t.ship(&c.c)
	if err == nil {
		_, err = c.exchange(nil)
	}
	return index, err
}

// Apply makes the copy apply entries, and returns the index that it has saved.
func (c *CopyConn) Apply(entries []replication.Entry) (saved uint64, _ error) {
	return c.exchange(appendCopied([]byte{copyApply}, entries))
}

// ApplyAndSave is like Apply, but the copy then saves its state.
func (c *CopyConn) ApplyAndSave(entries []replication.Entry) (saved uint64, _ error) {
	return c.exchange(appendCopied([]byte{copySave}, entries))
}

func appendCopied(b []byte, entries []replication.Entry) []byte {
	for _, e := range entries {
		if len(e.Commands) > 0 { // a machine could not save the index of any other entry
			b = appendUints(b, e.Index, uint64(len(e.Commands)))
		}
		for _, cmd := range e.Commands {
			b = appendBytes(b, cmd)
		}
	}
	return b
}

// Follow serves the source's next message with the copy m, which no log may drive.
func (c *CopyConn) Follow(ctx context.Context, m replication.Machine) error {
	message, err := c.Receive()
	if err != nil {
		return err
	}
	switch d := varint.NewReader(message); d.Byte() {
	case copySnapshot:
		err = c.install(ctx, m)
	case copyApply:
		err = applyCopied(ctx, m, &d)
	case copySave:
		if err = applyCopied(ctx, m, &d); err == nil {
			err = m.Save()
		}
	default:
		err = errMalformed
	}
	if err != nil {
		return err
	}
	return c.Send(appendUints(nil, m.Saved()))
}

func (c *CopyConn) install(ctx context.Context, m replication.Machine) error {
	snap, err := m.Receive(ctx, &c.c)
	if err != nil {
		return err
	}
	if _, err := c.Receive(); err != nil { // the source confirms that its state stayed intact
		return errors.Join(err, snap.Discard())
	}
	return snap.Install()
}

func applyCopied(ctx context.Context, m replication.Machine, d *varint.Reader) error {
	for d.Len() > 0 {
		e := replication.Entry{Index: d.Uint()}
		for range d.Count(1) {
			e.Commands = append(e.Commands, d.Bytes())
		}
		applied, err := m.Applied()
		if err != nil || d.Failed() || e.Index <= applied {
			return cmp.Or(err, errMalformed)
		}
		for m.Busy() {
			if !retry.Sleep(ctx, minPause) {
				return ctx.Err()
			}
			if err := m.Save(); err != nil {
				return err
			}
		}
		if err := m.Apply([]replication.Entry{e}); err != nil {
			return err
		}
	}
	return nil
}
