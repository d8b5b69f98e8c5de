package natsformat

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"slices"
)

const (
	indexMagic      = 11
	indexMaxVersion = 4

	setMagic, setVersion = 22, 2
	pageSequences        = 2048
	pageSize             = 8 + pageSequences/8 + 2 // first sequence, bits, height in nats-server's tree
	maxPages             = 1 << 16                 // for one block
)

// index reads index.db, which lists the sequences that each block still holds. It is the only record of the
// messages that limits have removed. The reader keeps one block's entry in memory, and only moves forward.
type index struct {
	file
	release func()
	in      *bufio.Reader
	version byte

	state State
	// lastBlock and lastChecksum identify the newest record at the time when nats-server wrote the index.
	lastBlock    uint32
	lastChecksum uint64

	unread uint64 // entries
	entry  indexEntry
}

type indexEntry struct {
	block       uint32
	first, last uint64
	deleted     []page // ascending
}

// page has one bit for each of pageSequences sequences.
type page struct {
	first uint64
	bits  [pageSequences / 64]uint64
}

// openIndex verifies the index, and positions the reader before the first entry.
func openIndex(stream string, f file) (*index, error) {
	at, release, err := f.open()
	if err != nil {
		return nil, inFile(f.name, err)
	}
	x := &index{file: f, release: release}
	if err := x.load(stream, at); err != nil {
		release()
		return nil, inFile(f.name, err)
	}
	return x, nil
}

func (x *index) load(stream string, f io.ReaderAt) error {
	size := x.size - checksumSize
	if size < 0 {
		return errTruncated
	}
	sum := newChecksum(stream)
	var word [checksumSize]byte
	if _, err := io.Copy(sum, io.NewSectionReader(f, 0, size)); err != nil {
		return err
	}
	if _, err := io.ReadFull(io.NewSectionReader(f, size, checksumSize), word[:]); err != nil {
		return err
	}
	if sum.Sum64() != le.Uint64(word[:]) {
		return errChecksum
	}

	if err := x.readHead(io.NewSectionReader(f, 0, size)); err != nil {
		return err
	}
	for x.unread > 0 {
		if err := x.readEntry(); err != nil {
			return err
		}
	}
	n := numbers{r: x.in}
	x.lastBlock = uint32(n.uint())
	if _, err := io.ReadFull(x.in, word[:]); n.err != nil || err != nil {
		return cmp.Or(n.err, err)
	}
	x.lastChecksum = le.Uint64(word[:])
	return x.readHead(io.NewSectionReader(f, 0, size))
}

// readHead reads everything before the first entry.
func (x *index) readHead(r io.Reader) error {
	x.in = bufio.NewReader(r)
	var head [2]byte
	if _, err := io.ReadFull(x.in, head[:]); err != nil {
		return err
	}
	x.version = head[1]
	if head[0] != indexMagic || x.version < 1 || x.version > indexMaxVersion {
		return fmt.Errorf("the format %d.%d is not one of nats-server 2.10 to 2.15", head[0], head[1])
	}
	n := numbers{r: x.in}
	x.state = State{
		Messages: n.uint(), Bytes: n.uint(),
		FirstSeq: n.uint(), FirstTime: timeOf(n.int()), LastSeq: n.uint(), LastTime: timeOf(n.int()),
	}
	for subjects := n.uint(); subjects > 0 && n.err == nil; subjects-- {
		length := n.uint()
		if length == 0 {
			continue
		}
		if length > maxSubject {
			return fmt.Errorf("a subject has %d bytes", length)
		}
		if _, err := x.in.Discard(int(length)); err != nil {
			return err
		}
		messages, _ := n.uint(), n.uint() // and the first block
		if messages > 1 || x.version >= 4 {
			n.uint() // the last block
		}
	}
	x.unread, x.entry = n.uint(), indexEntry{first: 1}
	if x.state.LastSeq > maxSequence {
		return fmt.Errorf("the last sequence %d is too high", x.state.LastSeq)
	}
	return n.err
}

func (x *index) readEntry() error {
	x.unread--
	n, e := numbers{r: x.in}, &x.entry
	e.block, _ = uint32(n.uint()), n.uint() // and the bytes
	e.first, _ = n.uint(), n.int()          // and its time
	e.last, _ = n.uint(), n.int()
	deleted := n.uint()
	for v := byte(2); v <= min(x.version, 3); v++ {
		n.uint() // version 2 added the count of TTLs, and version 3 the count of schedules
	}
	// An empty block's last sequence is below its first, and may have wrapped around.
	e.last = min(e.last, x.state.LastSeq)
	if e.first == 0 {
		e.first, e.last = 1, 0
	}
	e.deleted = e.deleted[:0]
	if n.err != nil || deleted == 0 {
		return n.err
	}

	var buf [pageSize]byte
	if _, err := io.ReadFull(x.in, buf[:10]); err != nil {
		return err
	}
	pages := le.Uint32(buf[2:])
	if buf[0] != setMagic || buf[1] != setVersion || pages > maxPages {
		return errors.New("a block's set of deleted messages is invalid")
	}
	for range pages {
		if _, err := io.ReadFull(x.in, buf[:]); err != nil {
			return err
		}
		p := page{first: le.Uint64(buf[:])}
		for i := range p.bits {
			p.bits[i] = le.Uint64(buf[8+8*i:])
		}
		e.deleted = append(e.deleted, p)
	}
	slices.SortFunc(e.deleted, func(a, b page) int { return cmp.Compare(a.first, b.first) })
	return nil
}

// nextHeld returns the lowest sequence from seq on that the index lists, or 0. Then x.entry is that of its block.
// The argument must not be lower than in the previous call.
func (x *index) nextHeld(seq uint64) (uint64, error) {
	for {
		if held := x.entry.nextHeld(seq); held != 0 || x.unread == 0 {
			return held, nil
		}
		if err := x.readEntry(); err != nil {
			return 0, inFile(x.name, err)
		}
	}
}

func (e *indexEntry) nextHeld(seq uint64) uint64 {
	// Raising first remembers the result, so a long run of deleted messages is crossed only once.
	for e.first = max(seq, e.first); e.first <= e.last; {
		start := e.first - e.first%pageSequences
		for len(e.deleted) > 0 && e.deleted[0].first < start {
			e.deleted = e.deleted[1:]
		}
		if len(e.deleted) == 0 || e.deleted[0].first != start {
			return e.first
		}
		run := bits.TrailingZeros64(^(e.deleted[0].bits[e.first%pageSequences/64] >> (e.first % 64)))
		if run == 0 {
			return e.first
		}
		e.first += uint64(run)
	}
	return 0
}
