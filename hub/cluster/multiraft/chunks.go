package multiraft

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"slices"
	"time"
)

const (
	chunkHeader  = 8 // the bytes before each chunk's data: its length and its CRC-32C
	maxChunk     = 256 << 10
	chunkTimeout = 2 * time.Minute // the timeout for one chunk; it is long, because a state machine may write a checkpoint before it sends a snapshot
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// chunks splits the data on a snapshot's connection into checksummed chunks. The two state machines
// exchange their bytes through its Read and Write methods. The sender of the snapshot ends its data
// with an empty chunk.
type chunks struct {
	conn        net.Conn
	peer        *peer     // the other node; nil if that is in another cluster
	began       time.Time // when the transfer began; set only on the side that sends the snapshot
	buf, unread []byte
	out         []byte
	err         error // the first error of Read, which all later calls return too
}

// deadline returns the deadline for one chunk. The sender of the snapshot extends it by the
// duration of the transfer so far, because the receiver may pause to remove everything that it has
// stored.
func (c *chunks) deadline() time.Time {
	if c.began.IsZero() {
		return time.Now().Add(chunkTimeout)
	}
	return time.Now().Add(chunkTimeout + time.Since(c.began))
}

func (c *chunks) send(p []byte) error {
	c.out = binary.LittleEndian.AppendUint32(c.out[:0], uint32(len(p)))
	c.out = append(binary.LittleEndian.AppendUint32(c.out, crc32.Checksum(p, castagnoli)), p...)
	c.conn.SetWriteDeadline(c.deadline())
	_, err := c.conn.Write(c.out)
	if err == nil {
		c.moved()
	}
	return err
}

func (c *chunks) moved() {
	if c.peer != nil {
		c.peer.unmoved.Store(0)
	}
}

// next reads the next chunk. The result is valid until the next call.
func (c *chunks) next() ([]byte, error) {
	c.conn.SetReadDeadline(c.deadline())
	if err := c.fill(chunkHeader); err != nil {
		return nil, err
	}
	size, sum := binary.LittleEndian.Uint32(c.buf), binary.LittleEndian.Uint32(c.buf[4:])
	if size > maxChunk {
		return nil, errMalformed
	}
	if err := c.fill(int(size)); err != nil {
		return nil, err
	}
	if crc32.Checksum(c.buf, castagnoli) != sum {
		return nil, errors.New("a part of the snapshot fails its checksum")
	}
	c.moved()
	return c.buf, nil
}

func (c *chunks) fill(n int) error {
	c.buf = slices.Grow(c.buf[:0], n)[:n]
	_, err := io.ReadFull(c.conn, c.buf)
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

func (c *chunks) Write(p []byte) (n int, err error) {
	for part := range slices.Chunk(p, maxChunk) {
		if err := c.send(part); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

func (c *chunks) Read(p []byte) (int, error) {
	if len(c.unread) == 0 && c.err == nil {
		c.unread, c.err = c.next()
		if c.err == nil && len(c.unread) == 0 {
			c.err = io.EOF
		}
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, c.err
}
