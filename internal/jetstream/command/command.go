// Package command defines the binary encoding of the commands that state machines apply. Each
// command is one record of the write-ahead log. A record is a kind byte followed by the fields of
// that kind: varints, and byte strings with a varint length prefix. The last field has no length
// prefix and extends to the end of the record.
//
// The format is permanent. Fields are never reordered or removed, and new fields get a new kind.
package command

import (
	"encoding/binary"
	"errors"
	"fmt"

	"petiole/internal/base/varint"
	"petiole/storage"
)

// Kind identifies the type of a record.
type Kind uint8

// Record kinds. Consumer kinds (64 and up) are in consumer.go, session kinds (96 and up) in
// session.go, and the kinds from 104 on in the files of their names.
const (
	KindInvalid   Kind = 0
	KindPublish   Kind = 1  // stream: store a message
	KindDeleteMsg Kind = 2  // stream: remove one message, or overwrite removed ones; see Deletion
	KindPurge     Kind = 3  // stream: remove many messages
	KindSetConfig Kind = 4  // stream: new configuration
	KindExpire    Kind = 5  // stream: remove expired messages
	KindIngest    Kind = 6  // stream: append a batch from an edge
	KindAcked     Kind = 7  // stream: no consumer needs this message
	KindBatch     Kind = 8  // stream: store several messages, or none
	KindLost      Kind = 9  // stream: drop a damaged message
	KindSkip      Kind = 10 // stream: skip sequences that lost log records may have used
	KindSweep     Kind = 11 // stream: do the next part of a long removal of messages
	KindFast      Kind = 12 // stream: store a message of a fast batch
	KindHold      Kind = 13 // stream: update or end the retention of messages for an export
	KindAnnotated Kind = 14 // stream: like KindIngest, with an Annotation
	KindRules     Kind = 15 // stream: apply later records by a newer version of the replay rules
	KindCopy      Kind = 16 // stream: append messages that a mirror, source or import has read from another stream
	KindEpoch     Kind = 17 // stream: a node has started to serve the stream; see Epoch
	KindProduced  Kind = 18 // stream: store a message whose publisher waits for a confirmation; see Produced
	KindArrived   Kind = 19 // stream: like KindAnnotated, with an Arrival
	KindNested    Kind = 20 // stream: like KindArrived, with Annotation.Site
	kindStreamEnd Kind = 21

	KindStreamCreate Kind = 32 // meta: create a stream
	KindStreamDelete Kind = 33 // meta: delete a stream
	KindStreamOf     Kind = 34 // meta: create a stream in a named account
	KindStreamSwap   Kind = 35 // meta: replace an imported stream with one that was rebuilt in the background
	kindMetaEnd      Kind = 36

	// ConsumerKinds is the first kind of the consumers' commands.
	ConsumerKinds Kind = 64
)

// ErrMalformed reports that a record cannot be decoded.
var ErrMalformed = errors.New("malformed command")

// KindOf returns the kind of an encoded command, or KindInvalid if b is empty.
func KindOf(b []byte) Kind {
	if len(b) == 0 {
		return KindInvalid
	}
	return Kind(b[0])
}

// Messages returns the number of stream sequences that a record uses if no message is refused. It
// reads only the start of b, so the output of AppendPublishHead is enough.
func Messages(b []byte) int {
	switch KindOf(b) {
	case KindPublish, KindFast, KindProduced, KindFire:
		return 1
	case KindBatch, KindCopy, KindLoad, KindReduced:
		r := newReader(b, KindOf(b))
		return int(r.Uint())
	case KindIngest, KindAnnotated, KindArrived, KindNested:
		return ingested(b)
	}
	return 0
}

// Time returns the proposer's wall clock in a record that stores or expires messages.
func Time(b []byte) (int64, bool) {
	if len(b) == 0 {
		return 0, false
	}
	r := newReader(b, KindOf(b))
	switch KindOf(b) {
	case KindPublish, KindFire:
	case KindProduced:
		readProducer(&r)
	case KindFast, KindExpire, KindCopy, KindLoad, KindReduced:
		r.Uint()
	case KindBatch:
		r.Uint()
		r = newReader(r.Bytes(), KindPublish)
	default:
		return 0, false
	}
	t := r.Int()
	return t, !r.Failed()
}

// Unknown returns the error for a command of kind k that a state machine cannot apply. group
// describes the expected kinds in the error text. If this version does not define k at all, the
// error wraps storage.ErrFormat: the record has passed its checksum, so a newer version must have
// written it.
func Unknown(k Kind, group string) error {
	if k >= kindStreamEnd && k < KindStreamCreate || k >= kindMetaEnd && k < ConsumerKinds || k >= kindConsumerEnd && !IsSession(k) && k != KindFire && k != KindLoad && k != KindReduced && k != KindMove {
		return fmt.Errorf("a command in the log is of kind %d, which is none of %s: %w", k, group, storage.ErrFormat)
	}
	return fmt.Errorf("%w: kind %d is not %s", ErrMalformed, k, group)
}

func malformed(k Kind) error { return fmt.Errorf("%w of kind %d", ErrMalformed, k) }

// newReader returns a reader for the fields of command b. If b is not of kind k, the reader starts
// in its error state.
func newReader(b []byte, k Kind) varint.Reader {
	r := varint.NewReader(b)
	if Kind(r.Byte()) != k {
		r.Fail()
	}
	return r
}

func appendBytes[T string | []byte](dst []byte, v T) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(v)))
	return append(dst, v...)
}

// Publish stores a message.
type Publish struct {
	Time    int64  // when the server received the message, Unix nanoseconds
	Subject string // copied from the record
	// Steady is the receive time on the stream's steady clock, which never jumps. The duplicate
	// window uses it. It is encoded only if the message has a header.
	Steady int64
	Header []byte // raw header block; nil if none; aliases the record
	Data   []byte // aliases the record
}

// AppendPublishHead appends the part of a Publish record that precedes the message's header block.
// The caller then appends the raw header block and the data.
func AppendPublishHead[S string | []byte](dst []byte, time, steady int64, subject S, headerLen int) []byte {
	return appendHead(append(dst, byte(KindPublish)), time, steady, subject, headerLen)
}

// AppendFastHead is AppendPublishHead for a message of a fast batch, see [Fast].
func AppendFastHead[S string | []byte](dst []byte, batch uint64, time, steady int64, subject S, headerLen int) []byte {
	dst = binary.AppendUvarint(append(dst, byte(KindFast)), batch)
	return appendHead(dst, time, steady, subject, headerLen)
}

func appendHead[S string | []byte](dst []byte, time, steady int64, subject S, headerLen int) []byte {
	dst = binary.AppendVarint(dst, time)
	dst = appendBytes(dst, subject)
	dst = binary.AppendUvarint(dst, uint64(headerLen))
	if headerLen > 0 {
		dst = binary.AppendVarint(dst, steady-time)
	}
	return dst
}

// AppendTo appends the whole record to dst.
func (c *Publish) AppendTo(dst []byte) []byte {
	dst = AppendPublishHead(dst, c.Time, c.Steady, c.Subject, len(c.Header))
	dst = append(dst, c.Header...)
	return append(dst, c.Data...)
}

// Decode reads a record; Header and Data alias b.
func (c *Publish) Decode(b []byte) error {
	r := newReader(b, KindPublish)
	c.read(&r)
	if r.Failed() {
		return malformed(KindPublish)
	}
	return nil
}

func (c *Publish) read(r *varint.Reader) {
	c.Time = r.Int()
	if subject := r.Bytes(); string(subject) != c.Subject { // reuse the string if the subject repeats
		c.Subject = string(subject)
	}
	c.Steady, c.Header = 0, nil
	if n := r.Uint(); n > 0 {
		c.Steady = c.Time + r.Int()
		c.Header = r.Take(n)
	}
	c.Data = r.Rest()
}

// FastSlots is the maximum number of open fast batches per stream. Each open batch has its own
// slot, which is its batch number modulo FastSlots.
const FastSlots = 1 << 10

// Fast stores a message of a fast batch, unless an earlier message of the batch was refused. Apply
// must check for such a refusal, because this record may have been proposed before the earlier one
// was applied.
type Fast struct {
	Batch uint64 // batch number; 0: store the message regardless of earlier ones
	Publish
}

// AppendTo appends the record to dst.
func (c *Fast) AppendTo(dst []byte) []byte {
	dst = AppendFastHead(dst, c.Batch, c.Time, c.Steady, c.Subject, len(c.Header))
	return append(append(dst, c.Header...), c.Data...)
}

// Decode reads a record; Header and Data alias b.
func (c *Fast) Decode(b []byte) error {
	r := newReader(b, KindFast)
	c.Batch = r.Uint()
	c.read(&r)
	if r.Failed() {
		return malformed(KindFast)
	}
	return nil
}

// Batch stores the messages of an atomic batch: either all of them or none.
type Batch struct {
	Msgs []Publish
}

// AppendTo appends the record to dst.
func (c *Batch) AppendTo(dst []byte) []byte {
	dst = AppendBatchHead(dst, len(c.Msgs))
	for i := range c.Msgs {
		dst = append(dst, c.Msgs[i].Batched()...)
	}
	return dst
}

// AppendBatchHead appends the head of a Batch record. The caller appends the messages, each encoded
// by [Publish.Batched].
func AppendBatchHead(dst []byte, msgs int) []byte {
	return binary.AppendUvarint(append(dst, byte(KindBatch)), uint64(msgs))
}

// Batched returns the message encoded for a Batch record, in a new buffer.
func (c *Publish) Batched() []byte {
	var room [storage.MaxSubject + 4*binary.MaxVarintLen64]byte
	head := AppendPublishHead(room[:0], c.Time, c.Steady, c.Subject, len(c.Header))
	size := len(head) + len(c.Header) + len(c.Data)
	dst := make([]byte, 0, binary.MaxVarintLen32+size)
	dst = binary.AppendUvarint(dst, uint64(size))
	dst = append(dst, head...)
	return append(append(dst, c.Header...), c.Data...)
}

// Unbatched decodes the output of Batched. The result aliases b.
func Unbatched(b []byte) (c Publish) {
	r := varint.NewReader(b)
	_ = c.Decode(r.Bytes()) // the output of Batched is always valid
	return c
}

// Decode reads a record; headers and data alias b.
func (c *Batch) Decode(b []byte) error {
	r := newReader(b, KindBatch)
	n := r.Uint()
	if r.Failed() || n > uint64(r.Len())/4 {
		return malformed(KindBatch)
	}
	c.Msgs = make([]Publish, n)
	for i := range c.Msgs {
		rec := r.Bytes()
		if r.Failed() {
			return malformed(KindBatch)
		}
		if err := c.Msgs[i].Decode(rec); err != nil {
			return err
		}
	}
	if r.Len() != 0 {
		return malformed(KindBatch)
	}
	return nil
}

// Purge removes the messages that match Subject (all if empty) and have sequences below Seq (all if
// 0). It keeps the newest Keep of them.
type Purge struct {
	Subject   string
	Seq, Keep uint64
}

// AppendTo appends the record to dst.
func (c *Purge) AppendTo(dst []byte) []byte {
	dst = append(dst, byte(KindPurge))
	dst = binary.AppendUvarint(dst, c.Seq)
	dst = binary.AppendUvarint(dst, c.Keep)
	return append(dst, c.Subject...)
}

// Decode reads a record.
func (c *Purge) Decode(b []byte) error {
	r := newReader(b, KindPurge)
	c.Seq = r.Uint()
	c.Keep = r.Uint()
	c.Subject = string(r.Rest())
	if r.Failed() {
		return malformed(KindPurge)
	}
	return nil
}

// SetConfig replaces a stream's configuration.
type SetConfig struct {
	JSON []byte // api.StreamConfig; aliases the record after Decode
}

// AppendTo appends the record to dst.
func (c *SetConfig) AppendTo(dst []byte) []byte {
	return append(append(dst, byte(KindSetConfig)), c.JSON...)
}

// Decode reads a record.
func (c *SetConfig) Decode(b []byte) error {
	r := newReader(b, KindSetConfig)
	c.JSON = r.Rest()
	if r.Failed() {
		return malformed(KindSetConfig)
	}
	return nil
}

// Lost drops a message that is damaged on disk. Its sequence becomes a gap.
type Lost struct {
	Seq  uint64
	Time int64 // when the damage was found, Unix nanoseconds
}

// AppendTo appends the encoded command.
func (c *Lost) AppendTo(dst []byte) []byte {
	return binary.AppendVarint(binary.AppendUvarint(append(dst, byte(KindLost)), c.Seq), c.Time)
}

// Decode parses a record.
func (c *Lost) Decode(b []byte) error {
	r := newReader(b, KindLost)
	c.Seq = r.Uint()
	c.Time = r.Int()
	if r.Failed() {
		return malformed(KindLost)
	}
	return nil
}

// Skip makes a stream skip the sequences that lost log records may have used. Recovery can only
// estimate these sequences, and this record makes its estimate permanent: later replays follow the
// record and do not estimate again.
type Skip struct {
	To   uint64 // last sequence that is used or skipped
	More uint64 // number of further sequences to skip after To or the stream's last sequence
	Time int64  // when recovery decided to skip the sequences, Unix nanoseconds
}

// AppendTo appends the record to dst.
func (c *Skip) AppendTo(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, byte(KindSkip)), c.To)
	return binary.AppendVarint(binary.AppendUvarint(dst, c.More), c.Time)
}

// Decode reads a record.
func (c *Skip) Decode(b []byte) error {
	r := newReader(b, KindSkip)
	c.To = r.Uint()
	c.More = r.Uint()
	c.Time = r.Int()
	if r.Failed() {
		return malformed(KindSkip)
	}
	return nil
}

// Expire removes expired messages and records the current time in the log. An Expire that removes
// nothing is also used just to record the time, which the following records then use.
type Expire struct {
	// A stored record may have only Now. It then removes each message that has
	// expired at the time Now, judging by its timestamp. Now is 0 if the timestamps do not reflect
	// the messages' ages.
	Now  int64
	Time int64 // wall clock, Unix nanoseconds
	Aged int64 // time on the clock by which messages age; 0: the record has only Now
	// Below is the first sequence that has not reached the maximum age. It is 0 if no message has
	// reached it.
	Below uint64
	Seqs  []uint64 // messages whose per-message TTL has passed
}

// AppendTo appends the record to dst.
func (c *Expire) AppendTo(dst []byte) []byte {
	dst = binary.AppendVarint(append(dst, byte(KindExpire)), c.Now)
	if c.Aged == 0 {
		return dst
	}
	dst = binary.AppendVarint(dst, c.Time)
	dst = binary.AppendVarint(dst, c.Aged-c.Time)
	dst = binary.AppendUvarint(dst, c.Below)
	for _, seq := range c.Seqs {
		dst = binary.AppendUvarint(dst, seq)
	}
	return dst
}

// Decode reads a record.
func (c *Expire) Decode(b []byte) error {
	r := newReader(b, KindExpire)
	*c = Expire{Now: r.Int()}
	if r.Len() > 0 {
		c.Time = r.Int()
		c.Aged = c.Time + r.Int()
		c.Below = r.Uint()
		for r.Len() > 0 {
			c.Seqs = append(c.Seqs, r.Uint())
		}
		if c.Aged == 0 {
			r.Fail()
		}
	}
	if r.Failed() {
		return malformed(KindExpire)
	}
	return nil
}

// Acked removes a message that no consumer needs from an interest or work-queue stream. It is used
// for consumers whose acknowledgements are not written to the log.
type Acked struct {
	Seq uint64
}

// AppendTo appends the record to dst.
func (c *Acked) AppendTo(dst []byte) []byte {
	return binary.AppendUvarint(append(dst, byte(KindAcked)), c.Seq)
}

// Decode reads a record.
func (c *Acked) Decode(b []byte) error {
	r := newReader(b, KindAcked)
	c.Seq = r.Uint()
	if r.Failed() {
		return malformed(KindAcked)
	}
	return nil
}

// Sweep is one step of a long operation that an earlier record started. If Max is set, the step
// examines the next messages of a stream and removes the ones that no consumer needs. If Removal is
// set, the step continues a purge or another large removal.
type Sweep struct {
	Max uint64 // number of messages to examine

	Removal uint64 // ID of the removal to continue; 0: none
	Remove  uint64 // maximum number of messages to remove
	// Subjects lists the subjects to process, for removals that work by subject. Last is set if no
	// further subjects follow.
	Subjects []string
	Last     bool
}

// AppendTo appends the record to dst.
func (c *Sweep) AppendTo(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, byte(KindSweep)), c.Max)
	if c.Removal == 0 {
		return dst
	}
	dst = binary.AppendUvarint(dst, c.Removal)
	dst = binary.AppendUvarint(dst, c.Remove)
	last := byte(0)
	if c.Last {
		last = 1
	}
	dst = append(dst, last)
	for _, s := range c.Subjects {
		dst = appendBytes(dst, s)
	}
	return dst
}

// Decode reads a record.
func (c *Sweep) Decode(b []byte) error {
	r := newReader(b, KindSweep)
	*c = Sweep{Max: r.Uint()}
	if r.Len() > 0 {
		c.Removal = r.Uint()
		c.Remove = r.Uint()
		c.Last = r.Uint() != 0
		for r.Len() > 0 {
			c.Subjects = append(c.Subjects, r.Text())
		}
		if c.Removal == 0 {
			r.Fail()
		}
	}
	if r.Failed() {
		return malformed(KindSweep)
	}
	return nil
}

// StreamCreate creates a stream.
type StreamCreate struct {
	Group   uint64 // the ID by which log records refer to the stream; never used before
	UID     [16]byte
	Created int64  // Unix nanoseconds
	Account string // owning account; empty for the global account
	Name    string
	Config  []byte // JSON of api.StreamConfig; aliases the record after Decode
}

// CreatesStream reports whether the record is a [StreamCreate].
func CreatesStream(b []byte) bool {
	k := KindOf(b)
	return k == KindStreamCreate || k == KindStreamOf
}

// AppendTo appends the record to dst.
func (c *StreamCreate) AppendTo(dst []byte) []byte {
	if c.Account == "" {
		dst = append(dst, byte(KindStreamCreate))
	} else {
		dst = appendBytes(append(dst, byte(KindStreamOf)), c.Account)
	}
	dst = binary.AppendUvarint(dst, c.Group)
	dst = append(dst, c.UID[:]...)
	dst = binary.AppendVarint(dst, c.Created)
	dst = appendBytes(dst, c.Name)
	return append(dst, c.Config...)
}

// Decode reads a record.
func (c *StreamCreate) Decode(b []byte) error {
	kind := KindStreamCreate
	if KindOf(b) == KindStreamOf {
		kind = KindStreamOf
	}
	r := newReader(b, kind)
	c.Account = ""
	if kind == KindStreamOf {
		c.Account = r.Text()
	}
	c.Group = r.Uint()
	r.Fill(c.UID[:])
	c.Created = r.Int()
	c.Name = r.Text()
	c.Config = r.Rest()
	if r.Failed() {
		return malformed(kind)
	}
	return nil
}

// StreamDelete deletes a stream.
type StreamDelete struct {
	Group uint64
}

// AppendTo appends the record to dst.
func (c *StreamDelete) AppendTo(dst []byte) []byte {
	return binary.AppendUvarint(append(dst, byte(KindStreamDelete)), c.Group)
}

// Decode reads a record.
func (c *StreamDelete) Decode(b []byte) error {
	r := newReader(b, KindStreamDelete)
	c.Group = r.Uint()
	if r.Failed() {
		return malformed(KindStreamDelete)
	}
	return nil
}
