package natsformat

import (
	"bufio"
	"bytes"
	"errors"
	"io"
)

// A snapshot is compressed and untrusted, so a few bytes can unpack to any size. A reader holds only
// small parts on its own. It writes larger ones to a file, and reads them back when it has its turn.
// It never has a turn while it waits for its input, so a slow client holds up no other restore.
const (
	// SmallMessage is the size up to which a message needs no turn. It covers the default max_payload.
	SmallMessage = 1<<20 + 128<<10
	// MediumMessage is the size up to which a message needs only a short turn. Before a larger one,
	// the reader checks the whole rest of the snapshot.
	MediumMessage = 8<<20 + 128<<10
	// smallPart is the size up to which the consumers and each kind of extra data need no turn.
	smallPart = 128 << 10
)

// Scratch is an empty temporary file. Its owner bounds it by failing a Write. Close removes it.
type Scratch interface {
	io.WriteCloser
	io.ReaderAt
}

// Room has the disk space and the memory that the reader of a snapshot shares with others.
type Room interface {
	// Scratch creates a file. The owner removes those that the reader does not close.
	Scratch() (Scratch, error)
	// ShortTurn waits until the reader may hold one medium message. The turn lasts until EndShortTurn.
	ShortTurn() error
	// EndShortTurn does nothing if the reader has no such turn.
	EndShortTurn()
	// LongTurn waits until the reader may hold parts of any size. The turn lasts until the owner has
	// finished with the reader. Further calls return at once.
	LongTurn() error
	// Crowded reports that the messages so far cost the owner much memory. The reader then checks the
	// whole rest of the snapshot, as before a large message.
	Crowded() bool
	// CheckSubject and Approve let the owner refuse that rest before the reader returns any of it.
	// CheckSubject gets each message that is still to come, without its content.
	CheckSubject(*Message) error
	// Approve comes last. The state of the stream then counts the bytes of all messages.
	Approve(Contents) error
}

// part collects bytes in memory, and in a file once they exceed smallPart.
type part struct {
	room   Room
	memory []byte
	file   Scratch
	size   int64
}

func (p *part) Write(b []byte) (_ int, err error) {
	p.size += int64(len(b))
	if p.size <= smallPart {
		p.memory = append(p.memory, b...)
		return len(b), nil
	}
	if p.file == nil {
		if p.file, err = p.room.Scratch(); err != nil {
			return 0, err
		}
		if _, err := p.file.Write(p.memory); err != nil {
			return 0, err
		}
		p.memory = nil
	}
	return p.file.Write(b)
}

// open returns a reader of the collected bytes. If they are in a file, it waits for the long turn.
func (p *part) open() (*io.SectionReader, error) {
	if p.file == nil {
		return io.NewSectionReader(bytes.NewReader(p.memory), 0, p.size), nil
	}
	return io.NewSectionReader(p.file, 0, p.size), p.room.LongTurn()
}

// readExactly reads n bytes that are known to exist into buf, which it reuses.
func readExactly(r io.Reader, buf []byte, n int) ([]byte, error) {
	if n > cap(buf) {
		buf = make([]byte, n)
	}
	_, err := io.ReadFull(r, buf[:n])
	return buf[:n], noEOF(err)
}

// copyN copies n bytes from r to w, without a buffer of its own.
func copyN(w io.Writer, r *bufio.Reader, n uint64) error {
	for n > 0 {
		b, err := r.Peek(int(min(n, uint64(r.Size()))))
		if err != nil {
			return noEOF(err)
		}
		_, err = w.Write(b)
		_, skipErr := r.Discard(len(b))
		if err = errors.Join(err, skipErr); err != nil {
			return err
		}
		n -= uint64(len(b))
	}
	return nil
}
