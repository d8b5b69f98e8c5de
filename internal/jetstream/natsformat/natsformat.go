// Package natsformat reads the stream directories and the snapshots of nats-server 2.10 to 2.15, and writes
// the snapshot that 2.15 restores. It writes no file, and it does not know the engine.
package natsformat

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"slices"
	"time"
)

// Message is a stored message.
type Message struct {
	Sequence uint64
	Time     int64 // nanoseconds since 1970
	Subject  string
	Header   []byte // the whole block, from "NATS/1.0"; empty if the message has none
	Data     []byte
}

// State has the counts and the bounds of a stream. An empty stream has FirstSeq = LastSeq + 1, or both are 0.
type State struct {
	Messages  uint64    `json:"messages"`
	Bytes     uint64    `json:"bytes"`
	FirstSeq  uint64    `json:"first_seq"`
	FirstTime time.Time `json:"first_ts"`
	LastSeq   uint64    `json:"last_seq"`
	LastTime  time.Time `json:"last_ts"`
	// CopiedThrough is the sequence up to which the stream's message schedules are copies, and must not
	// fire. It may exceed LastSeq. nats-server neither writes nor reads it.
	CopiedThrough uint64 `json:"petiole_copied_through,omitempty"`
}

// Position is a place in a consumer's deliveries, with the stream's sequence at that place.
type Position struct {
	Consumer uint64 `json:"consumer_seq"`
	Stream   uint64 `json:"stream_seq"`
}

// Pending is a delivery that awaits its acknowledgement.
type Pending struct {
	Sequence  uint64 // the consumer's sequence; 0 if unknown
	Timestamp int64  // of the last delivery, in nanoseconds since 1970
}

// ConsumerState is what a consumer has delivered. The keys of its maps are the stream's sequences.
type ConsumerState struct {
	Delivered Position           `json:"delivered"`
	AckFloor  Position           `json:"ack_floor"`
	Pending   map[uint64]Pending `json:"pending,omitempty"`
	// Redelivered counts the deliveries after the first.
	Redelivered map[uint64]uint64 `json:"redelivered,omitempty"`
	// Exact is nil in the files of nats-server, which ignores it.
	Exact *ExactState `json:"petiole,omitempty"`
}

// ExactState is the part of a consumer's state for which nats-server's format has no place. Times are
// nanoseconds since 1970. A list has the differences between its ascending sequences, as varints.
type ExactState struct {
	Created      int64 `json:"created"`
	LastDelivery int64 `json:"last_delivery,omitempty"`
	LastAck      int64 `json:"last_ack,omitempty"`
	// Last and Floor replace the stream's sequences in Delivered and AckFloor.
	Last  uint64 `json:"last"`
	Floor uint64 `json:"floor"`
	// Due lists the pending messages that wait for redelivery.
	Due []byte `json:"due,omitempty"`
	// Lasts lists what a last-per-subject consumer still delivers before it continues at Resume.
	Lasts  []byte `json:"lasts,omitempty"`
	Resume uint64 `json:"resume,omitempty"`
}

// Consumer is a stored consumer.
type Consumer struct {
	Name    string
	Created time.Time       // zero if the format has none
	Config  json.RawMessage // as in the JetStream API; not validated
	State   ConsumerState
}

// Stream is everything about a stream except its messages and consumers.
type Stream struct {
	// Config is as in the JetStream API, and not validated. A snapshot of version 2 has none, and no Created.
	Config  json.RawMessage
	Created time.Time
	State   State
	// extra is the data of [SnapshotWriter.WriteExtra], by kind; see [Stream.Extra].
	extra [extraKinds]*io.SectionReader

	// Current is set for the stream in a store. A snapshot is an older state, and lacks the fields below.
	Current bool
	// Sources has the positions of the sources, by their name, filters and destinations, with spaces between.
	// It lacks the effect of the messages from SourcesFrom on.
	Sources     map[string]SourcePosition
	SourcesFrom uint64
	// Schedules lists the schedules that will fire. It lacks the effect of the messages from SchedulesFrom on.
	Schedules     []Schedule
	SchedulesFrom uint64
}

// Extra returns a new reader of the data of [SnapshotWriter.WriteExtra]. It is empty if there is none.
func (s *Stream) Extra(kind uint8) *io.SectionReader {
	r := cmp.Or(s.extra[kind], new(io.SectionReader))
	return io.NewSectionReader(r, 0, r.Size())
}

// Reader yields one stream. Its messages may exceed the stream's limits, have expired, or have invalid subjects.
type Reader interface {
	// Next returns the next message, in the order of sequences. The message and its slices are valid until the
	// next call, and the caller may clear it. Next returns io.EOF only after it has read and checked the whole input.
	Next() (*Message, error)
	Contents
}

// Contents is what a stream has beside its messages. It is complete when [Reader.Next] has returned
// io.EOF, and in [Room.Approve].
type Contents interface {
	// Stream describes the stream. Its State is an estimate until Next has returned io.EOF. Then it counts
	// exactly the messages that Next has returned. LastSeq never decreases.
	Stream() Stream
	// Consumers reads one consumer after another, and ends after an error. It may be called again.
	Consumers(Detail) iter.Seq2[*Consumer, error]
}

// Detail says how much of a consumer a reader keeps. It always checks all of it.
type Detail bool

const (
	// Outline leaves out the pending and the redelivered messages, and so needs little memory.
	Outline Detail = false
	// Whole leaves out nothing.
	Whole Detail = true
)

// Error reports a file that is damaged, or that cannot be read.
type Error struct {
	File string // a path in the directory or in the snapshot; empty for the snapshot as a whole
	Err  error
}

func (e *Error) Error() string {
	if e.File == "" {
		return e.Err.Error()
	}
	return fmt.Sprintf("%.200q: %v", e.File, e.Err)
}

func (e *Error) Unwrap() error { return e.Err }

// ErrEncrypted is the cause of an Error for a stream that nats-server has encrypted.
var ErrEncrypted = errors.New("the stream is encrypted")

var (
	errTruncated = errors.New("the data ends too early")
	errChecksum  = errors.New("the checksum does not match")
)

// inFile returns err as an Error. An error that already names a file keeps that name.
func inFile(name string, err error) error {
	if _, named := errors.AsType[*Error](err); named || err == nil {
		return err
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errTruncated
	} else if e, ok := errors.AsType[*fs.PathError](err); ok && e.Path == name {
		err = e.Err
	}
	return &Error{File: name, Err: err}
}

// These limits bound the memory that any input can take.
const (
	maxMessage   = 64<<20 + 256<<10 // header and data: the highest max_payload, and the headers that a server adds
	maxSubject   = 1<<16 - 1
	maxConfig    = 1 << 20 // of a stream or a consumer
	maxSum       = 1 << 10
	maxState     = 64 << 20  // of a consumer
	maxConsumers = 256 << 20 // all consumers of a stream, as consumerBudget counts them
	maxLists     = 9 << 20   // the lists in a consumer's ExactState
	maxDocuments = 1 << 30   // all consumers of a stream, as JSON
	maxBlocks    = 1 << 20
	maxSequence  = 1<<62 - 1 // a block uses the two highest bits as flags
)

// Size returns the bytes that nats-server counts for the message in a stream with file storage.
func (m *Message) Size() uint64 {
	n := recordHead + len(m.Subject) + len(m.Data) + checksumSize
	if len(m.Header) > 0 {
		n += 4 + len(m.Header)
	}
	return uint64(n)
}

// Len returns the bytes of the subject, the header and the data. They decide which turn the message needs.
func (m *Message) Len() int { return len(m.Subject) + len(m.Header) + len(m.Data) }

func (m *Message) setSubject(subject []byte) {
	if m.Subject != string(subject) {
		m.Subject = string(subject)
	}
}

// readCounts counts the messages that a Reader returns.
type readCounts struct {
	messages, bytes     uint64
	first, last         uint64
	firstTime, lastTime int64
}

func (t *readCounts) add(m *Message) {
	if t.messages == 0 {
		t.first, t.firstTime = m.Sequence, m.Time
	}
	t.messages++
	t.bytes += m.Size()
	t.last, t.lastTime = m.Sequence, m.Time
}

// settle replaces the estimates in s. The last sequence may belong to a deleted message, so it can only rise.
func (t *readCounts) settle(s *State) {
	s.Messages, s.Bytes = t.messages, t.bytes
	if t.messages > 0 && t.last >= s.LastSeq {
		s.LastSeq, s.LastTime = t.last, timeOf(t.lastTime)
	}
	switch {
	case t.messages > 0:
		s.FirstSeq, s.FirstTime = t.first, timeOf(t.firstTime)
	case s.LastSeq > 0:
		s.FirstSeq, s.FirstTime = s.LastSeq+1, time.Time{}
	default:
		s.FirstSeq, s.FirstTime = 0, time.Time{}
	}
}

func timeOf(nanos int64) time.Time {
	if nanos == 0 {
		return time.Time{}
	}
	return time.Unix(0, nanos).UTC()
}

// readN reads n bytes into buf, which it reuses. It allocates only as the bytes arrive, so a false length costs little.
func readN(r io.Reader, buf []byte, n int) ([]byte, error) {
	for buf = buf[:0]; len(buf) < n; {
		have := len(buf)
		step := min(n-have, max(cap(buf)-have, have, 64<<10))
		buf = slices.Grow(buf, step)[:have+step]
		if _, err := io.ReadFull(r, buf[have:]); err != nil {
			return nil, noEOF(err)
		}
	}
	return buf, nil
}

// readFile reads a whole file of the given size, unless it exceeds limit.
func readFile(r io.Reader, size, limit int64) ([]byte, error) {
	if err := checkSize(size, limit); err != nil {
		return nil, err
	}
	return readN(r, nil, int(size))
}

func checkSize(size, limit int64) error {
	if size < 0 || size > limit {
		return fmt.Errorf("it has %d bytes, and the limit is %d", uint64(size), limit)
	}
	return nil
}

// noEOF is for places at which the input must not end.
func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return errTruncated
	}
	return err
}

// numbers reads varints, and keeps the first error. After an error it returns zeros.
type numbers struct {
	r   io.ByteReader
	err error
}

func (n *numbers) uint() uint64 {
	if n.err != nil {
		return 0
	}
	v, err := binary.ReadUvarint(n.r)
	if err != nil {
		n.err = noEOF(err)
		return 0
	}
	return v
}

func (n *numbers) int() int64 {
	v := n.uint()
	return int64(v>>1) ^ -int64(v&1)
}
