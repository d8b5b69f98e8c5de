package natsformat

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
)

// tarReader reads a snapshot of version 1, which is a tar file of the stream's directory. The order is meta.inf,
// meta.sum, the uncompressed blocks and index.db, and then meta.inf, meta.sum and o.dat of each consumer.
// No name from the snapshot reaches the file system.
type tarReader struct {
	in     zeroCounter
	tar    *tar.Reader
	blocks int // that check has found
}

func newTarReader(r io.Reader) *tarReader {
	t := &tarReader{in: zeroCounter{r: r}}
	t.tar = tar.NewReader(&t.in)
	return t
}

// zeroCounter counts the bytes that it has read, and the zeros at their end.
type zeroCounter struct {
	r     io.Reader
	read  int64
	zeros int
}

func (c *zeroCounter) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	other := len(bytes.TrimRight(p[:n], "\x00"))
	if other > 0 {
		c.zeros = 0
	}
	c.zeros += n - other
	c.read += int64(n)
	return n, err
}

// openTar copies the snapshot to a file while it checks the names and the sizes. It then reads that file.
func openTar(in *bufio.Reader, room Room) (Reader, error) {
	copied, s := &part{room: room}, &StreamReader{}
	out := bufio.NewWriterSize(copied, 64<<10)
	first := newTarReader(io.TeeReader(in, out))
	consumersAt, err := first.check(s)
	if err == nil {
		err = cmp.Or(checkEnd(in), inFile("", out.Flush()))
	}
	if err != nil {
		return nil, err
	}
	in.Reset(nil) // free the decompressor before the wait for the turn
	var data io.ReaderAt = copied.file
	if copied.file == nil {
		data = bytes.NewReader(copied.memory)
	}
	if err := room.LongTurn(); err != nil {
		return nil, err
	}
	s.blocks = make([]block, 0, first.blocks)
	if err := newTarReader(io.NewSectionReader(data, 0, copied.size)).readMessages(s, data); err != nil {
		return nil, err
	}
	s.consumers = func(budget *consumerBudget, each func(*Consumer) bool) error {
		if consumersAt == 0 {
			return nil
		}
		return newTarReader(io.NewSectionReader(data, consumersAt, copied.size-consumersAt)).readConsumers(s.config.Name, budget, each)
	}
	if err := s.sortBlocks(); err != nil {
		return nil, err
	}
	if err := s.rehearse(room); err != nil {
		return nil, err
	}
	s.prepareSnapshot()
	return s, nil
}

func (s *StreamReader) prepareSnapshot() {
	// A busy server writes the index later than the blocks, and may have removed a block meanwhile. So even
	// an index that knows the same newest record is not taken as exact: a message that it lists may be absent.
	late := s.index != nil && s.index.state.LastSeq > s.highest && !s.indexIsExact()
	s.prepare()
	if c := s.config; late && (c.MaxMsgs > 0 || c.MaxBytes > 0 || c.MaxPerSubject > 0) {
		// The index lacks messages that newer ones have displaced, but the snapshot lacks those newer ones.
		// A bucket would lose keys. The caller applies the limits to what the blocks have.
		s.Close()
	}
}

// rehearse reads a snapshot without the content of its messages, so that the room can refuse it.
func (s *StreamReader) rehearse(room Room) (err error) {
	trial := *s
	trial.rehearsal, trial.scanner = true, scanner{}
	if s.index != nil {
		if trial.index, err = openIndex(s.config.Name, s.index.file); err != nil {
			return err
		}
	}
	trial.prepareSnapshot()
	for err == nil {
		if err = trial.advance(); err == nil {
			err = room.CheckSubject(&trial.message)
		}
	}
	if err != io.EOF { //nolint:errorlint // an error that wraps io.EOF means that the input is cut short
		return err
	}
	return room.Approve(&trial)
}

// next returns the next entry, or nil at the end.
func (t *tarReader) next() (*tar.Header, error) {
	t.in.zeros = 0
	h, err := t.tar.Next()
	const endMarker = 1024
	switch {
	case errors.Is(err, io.EOF) && t.in.zeros >= endMarker: // package tar also accepts an end without the marker
		return nil, nil
	case err != nil:
		return nil, inFile("", err)
	case h.Typeflag != tar.TypeReg:
		return nil, inFile(h.Name, errors.New("it is not a regular file"))
	}
	h.Name = strings.ReplaceAll(h.Name, `\`, "/") // from a server on Windows
	if h.Name == "errors.txt" {
		text, err := readN(t.tar, nil, int(min(h.Size, 200)))
		if err == nil {
			err = fmt.Errorf("nats-server could not complete the snapshot: %q", text)
		}
		return nil, inFile(h.Name, err)
	}
	return h, nil
}

// find moves to the next entry, which must have the given name.
func (t *tarReader) find(name string) (*tar.Header, error) {
	h, err := t.next()
	if err == nil && (h == nil || h.Name != name) {
		err = inFile(name, errors.New("the snapshot lacks this file"))
	}
	return h, err
}

// expect reads the next entry, which must have the given name.
func (t *tarReader) expect(name string, limit int64) ([]byte, error) {
	h, err := t.find(name)
	if err != nil {
		return nil, err
	}
	data, err := readFile(t.tar, h.Size, limit)
	return data, inFile(name, err)
}

// readMeta reads the current entry, which is a meta.inf, and the meta.sum after it.
func (t *tarReader) readMeta(h *tar.Header) (meta, sum []byte, err error) {
	if meta, err = readFile(t.tar, h.Size, maxConfig); err != nil {
		return nil, nil, err
	}
	sum, err = t.expect(path.Join(path.Dir(h.Name), sumFile), maxSum)
	return meta, sum, err
}

// The kinds of entries after the stream's meta.sum.
const (
	otherEntry = iota
	indexFileEntry
	blockEntry
	consumerEntry // a meta.inf, which the consumer's other files follow
)

// kindOf returns the kind of an entry, and a block's number.
func kindOf(name string) (kind int, number uint32) {
	switch parts := strings.SplitN(name, "/", 4); {
	case len(parts) == 2 && parts[0] == messagesDir && parts[1] == indexFile:
		return indexFileEntry, 0
	case len(parts) == 2 && parts[0] == messagesDir:
		if number, ok := blockNumber(parts[1]); ok {
			return blockEntry, number
		}
	case len(parts) == 3 && parts[0] == consumersDir && parts[2] == metaFile && name == path.Clean(name):
		return consumerEntry, 0
	}
	return otherEntry, 0
}

// check reads the whole snapshot in little memory, and gives s its configuration. It returns the offset of the
// first consumer, or 0.
func (t *tarReader) check(s *StreamReader) (consumersAt int64, _ error) {
	first, err := t.tar.Next()
	if errors.Is(err, tar.ErrHeader) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || err == nil && first.Name != metaFile {
		err = errForeign
	}
	if err != nil {
		return 0, inFile("", err)
	}
	meta, sum, err := t.readMeta(first)
	if err == nil {
		err = s.setMeta(meta, sum)
	}
	if err != nil {
		return 0, inFile(metaFile, err)
	}
	var budget consumerBudget
	for indexed := false; ; {
		const tarBlock = 512
		at := (t.in.read + tarBlock - 1) / tarBlock * tarBlock
		h, err := t.next()
		if h == nil {
			return consumersAt, err
		}
		switch kind, _ := kindOf(h.Name); {
		case kind == blockEntry && t.blocks == maxBlocks:
			err = fmt.Errorf("the snapshot has more than %d blocks", maxBlocks)
		case kind == blockEntry:
			t.blocks++
			s.scanner.start(s.config.Name, h.Name, 0, t.tar)
			err = s.scanner.skim()
		case kind == indexFileEntry && !indexed:
			// An index has the subjects of the messages in the blocks, and those that a busy server has stored since.
			indexed = true
			err = skip(t.tar, h.Size, 2*at+256<<20)
		case kind == consumerEntry:
			consumersAt = cmp.Or(consumersAt, at)
			err = t.skipConsumer(h, &budget)
		default:
			err = errors.New("a snapshot has no such file")
		}
		if err != nil {
			return 0, inFile(h.Name, err)
		}
	}
}

// skip reads a file of the given size, unless it exceeds limit.
func skip(r io.Reader, size, limit int64) error {
	if err := checkSize(size, limit); err != nil {
		return err
	}
	_, err := io.Copy(io.Discard, r)
	return err
}

func (t *tarReader) skipConsumer(h *tar.Header, budget *consumerBudget) error {
	meta, sum, err := t.readMeta(h)
	if err != nil {
		return err
	}
	state, err := t.find(path.Join(path.Dir(h.Name), stateFile))
	if err != nil {
		return err
	}
	// An entry needs more memory than it has bytes in the file, so this is less than readConsumers counts.
	err = cmp.Or(checkSize(state.Size, maxState), budget.take(consumerOverhead+uint64(len(meta)+len(sum))/2+uint64(state.Size)))
	if err == nil {
		err = skip(t.tar, state.Size, maxState)
	}
	return inFile(state.Name, err)
}

// readMessages verifies the blocks and the index of a snapshot that has passed check. data has the snapshot.
func (t *tarReader) readMessages(s *StreamReader, data io.ReaderAt) error {
	section := func(name string, at, size int64) file {
		return file{name: name, size: size, open: func() (io.ReaderAt, func(), error) { return io.NewSectionReader(data, at, size), func() {}, nil }}
	}
	s.fileOf = func(b *block) file { return section(fmt.Sprintf("%s/%d.blk", messagesDir, b.number), b.at, b.size) }
	for {
		h, err := t.next()
		if h == nil {
			return err
		}
		switch kind, number := kindOf(h.Name); kind {
		case blockEntry:
			b := block{number: number, at: t.in.read, size: h.Size}
			s.scanner.start(s.config.Name, h.Name, number, t.tar)
			err = s.survey(&b)
			s.blocks = append(s.blocks, b)
		case indexFileEntry:
			s.index, err = openIndex(s.config.Name, section(h.Name, t.in.read, h.Size))
		}
		if err != nil {
			return inFile(h.Name, err)
		}
	}
}

func (t *tarReader) readConsumers(stream string, budget *consumerBudget, each func(*Consumer) bool) error {
	state := bufio.NewReader(nil)
	for {
		h, err := t.next()
		if h == nil {
			return err
		}
		if kind, _ := kindOf(h.Name); kind != consumerEntry {
			continue
		}
		meta, sum, err := t.readMeta(h)
		if err != nil {
			return inFile(h.Name, err)
		}
		dir := path.Dir(h.Name)
		if _, err := t.find(path.Join(dir, stateFile)); err != nil {
			return err
		}
		state.Reset(t.tar)
		if c, err := budget.parseStored(stream, dir, meta, sum, state); err != nil || !each(c) {
			return err
		}
	}
}
