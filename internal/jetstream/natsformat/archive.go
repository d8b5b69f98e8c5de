package natsformat

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"

	"github.com/klauspost/compress/s2"
)

// A snapshot of version 2 is archiveMagic and a series of entries. Their numbers are varints:
//
//	name-length time sequence header-length data-length name header data
//
// The entries are the state, the consumers, the messages with their subjects as names, and one of zeros.
// Only the S2 stream around them has checksums.
const (
	archiveMagic   = "NATSARC1"
	stateEntry     = "state.json"
	consumerPrefix = "consumers/"
)

type archivedState struct {
	State
	Consumers int `json:"consumer_count"`
}

type archivedConsumer struct {
	Config json.RawMessage `json:"config"`
	State  *ConsumerState  `json:"state"`
}

// entryHead is the numbers of an entry.
type entryHead struct {
	name         uint64
	time         int64
	sequence     uint64
	header, data uint64
}

func readHead(in *bufio.Reader) (entryHead, error) {
	n := numbers{r: in}
	h := entryHead{name: n.uint(), time: n.int(), sequence: n.uint(), header: n.uint(), data: n.uint()}
	if n.err == nil && h.name > maxSubject {
		n.err = fmt.Errorf("a name has %d bytes, and the limit is %d", h.name, maxSubject)
	}
	return h, n.err
}

func (h *entryHead) appendTo(b []byte) []byte {
	b = binary.AppendVarint(binary.AppendUvarint(b, h.name), h.time)
	return binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(b, h.sequence), h.header), h.data)
}

// size returns the bytes that follow the head.
func (h *entryHead) size() uint64 { return h.name + h.header + h.data }

type archiveReader struct {
	in     *bufio.Reader
	room   Room
	extras *[extraKinds]extra // reading from in fills them
	// spooled is set once in reads from a file, in the long turn.
	spooled bool

	consumers     part // their entries
	consumerCount int

	stream  Stream
	buf     []byte
	message Message
	tally   readCounts
	err     error
}

func openArchive(in *bufio.Reader, extras *[extraKinds]extra, room Room) (Reader, error) {
	if _, err := in.Discard(len(archiveMagic)); err != nil {
		return nil, inFile("", err)
	}
	a := &archiveReader{in: in, room: room, extras: extras, consumers: part{room: room}}
	var state archivedState
	h, name, err := readName(in, maxConfig)
	if err != nil {
		return nil, err
	}
	data, err := readN(in, nil, int(h.data))
	switch {
	case err != nil:
	case json.Unmarshal(data, &state) != nil:
		err = errDocument
	case name != stateEntry:
		err = fmt.Errorf("the snapshot must begin with %s", stateEntry)
	case state.LastSeq > maxSequence || state.FirstSeq > state.LastSeq+1 || state.Consumers < 0:
		err = errors.New("its sequences or counts are impossible")
	default:
		err = new(consumerBudget).take(min(uint64(state.Consumers), maxConsumers) * consumerOverhead)
	}
	if err != nil {
		return nil, inFile(name, err)
	}
	a.stream.State, a.consumerCount = state.State, state.Consumers
	for range a.consumerCount {
		if err := a.keepConsumer(); err != nil {
			return nil, err
		}
	}
	return a, nil
}

// readName reads an entry with JSON up to its data.
func readName(in *bufio.Reader, limit int64) (h entryHead, name string, err error) {
	var b []byte
	if h, err = readHead(in); err == nil {
		b, err = readN(in, nil, int(h.name))
	}
	name = string(b)
	if err == nil && h.header != 0 {
		err = errDocument
	}
	return h, name, inFile(name, cmp.Or(err, checkSize(int64(h.data), limit)))
}

// keepConsumer copies a consumer's entry for later. It is parsed after the messages.
func (a *archiveReader) keepConsumer() error {
	h, name, err := readName(a.in, maxState)
	switch {
	case err != nil:
		return err
	case !strings.HasPrefix(name, consumerPrefix):
		return inFile(name, errNoConsumer)
	case a.consumers.size+int64(h.size()) > maxDocuments:
		return inFile(name, errDocuments)
	}
	if _, err := a.consumers.Write(append(h.appendTo(nil), name...)); err != nil {
		return inFile(name, err)
	}
	return inFile(name, copyN(&a.consumers, a.in, h.data))
}

var (
	errNoConsumer = errors.New("it is not a consumer with a configuration and a state")
	errDocuments  = fmt.Errorf("the stream's consumers have more than %d MiB", maxDocuments>>20)
)

func (a *archiveReader) Consumers(detail Detail) iter.Seq2[*Consumer, error] {
	return consumerWalk(a.walkConsumers).fitted(detail, a.stream.State.LastSeq)
}

func (a *archiveReader) walkConsumers(budget *consumerBudget, each func(*Consumer) bool) error {
	r, err := a.consumers.open()
	if err != nil {
		return err
	}
	in := bufio.NewReader(r)
	for range a.consumerCount {
		h, name, err := readName(in, maxState)
		if err != nil {
			return err
		}
		c, err := budget.parseArchived(strings.TrimPrefix(name, consumerPrefix), io.LimitReader(in, int64(h.data)))
		if err != nil || !each(c) {
			return inFile(name, err)
		}
	}
	return nil
}

func (a *archiveReader) Stream() Stream { return a.stream }

func (a *archiveReader) Next() (*Message, error) {
	if a.err != nil {
		return nil, a.err
	}
	a.message.Header, a.message.Data = nil, nil
	a.room.EndShortTurn()
	more, err := a.advance()
	switch {
	case err != nil:
		a.err = inFile("", fmt.Errorf("after %d messages: %w", a.tally.messages, err))
	case more:
		return &a.message, nil
	default:
		a.tally.settle(&a.stream.State)
		a.dropBuffers()
		a.err = cmp.Or(inFile("", a.openExtras()), io.EOF)
	}
	return nil, a.err
}

// dropBuffers frees the decompressor at the end of the input, before the reader waits for its turn.
func (a *archiveReader) dropBuffers() {
	a.in.Reset(nil)
	a.buf = nil
}

func (a *archiveReader) openExtras() (err error) {
	for kind := 0; kind < extraKinds && err == nil; kind++ {
		a.stream.extra[kind], err = a.extras[kind].open()
	}
	return err
}

// nextHead reads the head of the message after the sequence last. It returns false at the snapshot's end.
func (a *archiveReader) nextHead(last uint64) (h entryHead, more bool, err error) {
	switch h, err = readHead(a.in); {
	case err != nil:
	case h == entryHead{}:
		err = checkEnd(a.in)
	case h.sequence <= last || h.sequence < a.stream.State.FirstSeq || h.sequence > maxSequence:
		err = fmt.Errorf("the sequence %d is out of order", h.sequence)
	case h.header > maxMessage || h.data > maxMessage-h.header:
		err = fmt.Errorf("message %d has more than %d MiB", h.sequence, maxMessage>>20)
	default:
		more = true
	}
	return h, more, err
}

func (a *archiveReader) advance() (bool, error) {
	h, more, err := a.nextHead(a.tally.last)
	switch size := int(h.size()); {
	case !more:
		return false, err
	case !a.spooled && (size > MediumMessage || a.room.Crowded()):
		if err = a.spool(h); err == nil {
			return a.advance()
		}
	case size <= SmallMessage || a.spooled:
		a.buf, err = readExactly(a.in, a.buf, size)
	default:
		err = a.readMedium(size)
	}
	if err != nil {
		return false, err
	}
	m, content := &a.message, a.buf[h.name:]
	m.setSubject(a.buf[:h.name])
	m.Sequence, m.Time, m.Header, m.Data = h.sequence, h.time, content[:h.header], content[h.header:]
	a.tally.add(m)
	if len(a.buf) > SmallMessage {
		a.buf = nil // only the message refers to it
	}
	return true, nil
}

// readMedium receives a message in a file, and reads it in a short turn.
func (a *archiveReader) readMedium(size int) error {
	f, err := a.room.Scratch()
	if err != nil {
		return err
	}
	if err = copyN(f, a.in, uint64(size)); err == nil {
		err = a.room.ShortTurn()
	}
	if err == nil {
		a.buf, err = readExactly(io.NewSectionReader(f, 0, int64(size)), nil, size)
	}
	return cmp.Or(err, f.Close())
}

// spool copies the message that h begins and all later ones to a file. If the snapshot is complete, the reader
// continues there in its long turn, after the room has approved it.
func (a *archiveReader) spool(h entryHead) (err error) {
	rest := &part{room: a.room}
	out := bufio.NewWriterSize(rest, 64<<10)
	a.stream.State.Bytes = a.tally.bytes
	for more := true; more; {
		a.stream.State.Bytes += recordHead + h.size() + checksumSize
		_, _ = out.Write(h.appendTo(out.AvailableBuffer())) // the next write returns the error
		if a.buf, err = readExactly(a.in, a.buf, int(h.name)); err != nil {
			return err
		}
		a.message.Sequence = h.sequence
		a.message.setSubject(a.buf)
		if err := a.room.CheckSubject(&a.message); err != nil {
			return err
		}
		_, _ = out.Write(a.buf)
		if err := copyN(out, a.in, h.header+h.data); err != nil {
			return err
		}
		if h, more, err = a.nextHead(h.sequence); err != nil {
			return err
		}
	}
	_, _ = out.Write(h.appendTo(nil)) // Flush returns the error
	if err := out.Flush(); err != nil {
		return err
	}
	a.dropBuffers()
	r, err := rest.open()
	if err == nil {
		err = a.openExtras()
	}
	if err != nil {
		return err
	}
	a.in.Reset(r)
	a.spooled = true
	return a.room.Approve(a)
}

// SnapshotWriter writes a snapshot of version 2. It starts no goroutine, so a caller may abandon it.
type SnapshotWriter struct {
	out   *s2.Writer
	head  []byte
	last  uint64
	extra int // bytes of extra data
}

// NewSnapshotWriter writes the beginning of a snapshot. The messages need not match the counts of state,
// and may continue after its last sequence. The writer cuts the consumers' states back to state.LastSeq, in place.
func NewSnapshotWriter(w io.Writer, state State, consumers []Consumer) (*SnapshotWriter, error) {
	s := &SnapshotWriter{out: s2.NewWriter(w, s2.WriterConcurrency(1))}
	if state.Messages == 0 && state.LastSeq > 0 {
		state.FirstSeq = state.LastSeq + 1 // nats-server refuses 0 here
	}
	if _, err := s.out.Write([]byte(archiveMagic)); err != nil {
		return nil, err
	}
	data, err := json.Marshal(archivedState{State: state, Consumers: len(consumers)})
	if err != nil {
		return nil, err
	}
	if err := s.writeEntry(&Message{Subject: stateEntry, Data: data}); err != nil {
		return nil, err
	}
	var budget consumerBudget
	for i, total := 0, 0; i < len(consumers); i++ {
		c, name := &consumers[i], consumerPrefix+consumers[i].Name
		c.State.fit(state.LastSeq)
		if data, err = json.Marshal(archivedConsumer{Config: c.Config, State: &c.State}); err != nil {
			return nil, err
		}
		// Apply the reader's limits, so that no snapshot fails only when it is needed.
		err = cmp.Or(checkSize(int64(len(data)), maxState), checkSize(int64(len(c.Config)), maxConfig),
			budget.takeEntries(uint64(len(c.State.Pending)+len(c.State.Redelivered))), budget.add(c))
		if x := c.State.Exact; x != nil {
			err = cmp.Or(err, checkSize(int64(len(x.Due)+len(x.Lasts)), maxLists))
		}
		total += len(name) + len(data) + binary.MaxVarintLen64
		if total > maxDocuments {
			err = errDocuments
		}
		if err != nil {
			return nil, fmt.Errorf("consumer %q could not be restored: %w; back up without consumers, or use `storage backup`", c.Name, err)
		}
		if err := s.writeEntry(&Message{Subject: name, Data: data}); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (s *SnapshotWriter) writeEntry(m *Message) error {
	h := entryHead{uint64(len(m.Subject)), m.Time, m.Sequence, uint64(len(m.Header)), uint64(len(m.Data))}
	s.head = append(h.appendTo(s.head[:0]), m.Subject...)
	for _, part := range [...][]byte{s.head, m.Header, m.Data} {
		if _, err := s.out.Write(part); err != nil {
			return err
		}
	}
	return nil
}

// Write adds a message. Sequences must rise.
func (s *SnapshotWriter) Write(m *Message) error {
	if m.Sequence <= s.last {
		return fmt.Errorf("message %d cannot follow message %d in a snapshot", m.Sequence, s.last)
	}
	if err := checkSize(int64(len(m.Header)+len(m.Data)), maxMessage); err != nil {
		return fmt.Errorf("message %d could not be restored: %w; use `storage backup`", m.Sequence, err)
	}
	s.last = m.Sequence
	return s.writeEntry(m)
}

// Close marks the snapshot as complete, and writes what is buffered. Do not call it after a failure.
func (s *SnapshotWriter) Close() error {
	if err := s.writeEntry(&Message{}); err != nil {
		return err
	}
	return s.out.Close()
}
