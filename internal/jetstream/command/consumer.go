package command

import (
	"encoding/binary"
	"math"

	"petiole/internal/base/varint"
)

// Kinds of consumer commands. Each record starts with the kind byte and the consumer's name; see
// [ConsumerName].
const (
	KindConsumerCreate    = ConsumerKinds + iota // ConsumerCreate: create, or change the configuration
	KindConsumerDelete                           // ConsumerDelete
	KindConsumerDelivered                        // ConsumerDelivered
	KindConsumerAck                              // ConsumerEvent: Seq is acknowledged
	KindConsumerNak                              // ConsumerEvent: Seq is to be redelivered at Time (0: at once)
	KindConsumerProgress                         // ConsumerEvent: Seq is in progress; its ack wait restarts at Time
	KindConsumerTerm                             // ConsumerEvent: Seq must not be redelivered
	KindConsumerExhausted                        // ConsumerEvent: Seq has reached max_deliver
	KindConsumerReset                            // ConsumerEvent: start over at Seq
	KindConsumerState                            // ConsumerState: create a consumer from a snapshot, and log its state from then on
	kindConsumerEnd
)

// IsConsumer reports whether kind is that of a consumer command.
func IsConsumer(kind Kind) bool { return kind >= ConsumerKinds && kind < kindConsumerEnd }

// ConsumerCreate creates a consumer, or gives an existing one a new
// configuration.
type ConsumerCreate struct {
	Name    string
	Created int64  // Unix ns
	Config  []byte // JSON of api.ConsumerConfig with defaults filled in
}

// ConsumerDelete deletes a consumer. If Created is not 0, the consumer's creation time must match.
type ConsumerDelete struct {
	Name    string
	Created int64
}

// ConsumerState carries the full state of a consumer whose state was not written to the log until
// now.
type ConsumerState struct {
	Name  string
	State []byte // a snapshot, see package consumer
}

// Range describes the deliveries of Count consecutive stream sequences, starting at First. Attempt
// is the delivery attempt that they share; the first attempt is 1.
type Range struct {
	First   uint64
	Count   uint64
	Attempt uint64
}

// ConsumerDelivered records deliveries in order. The first message got consumer sequence DSeq, the
// next DSeq+1, and so on.
type ConsumerDelivered struct {
	Name   string
	Rev    uint64 // the number of this record among the consumer's records; see package consumer
	Time   int64  // Unix ns
	DSeq   uint64
	Ranges []Range
}

// ConsumerEvent records an event for one message, or a reset of the consumer.
type ConsumerEvent struct {
	Kind Kind
	Name string
	Rev  uint64
	Seq  uint64 // stream sequence
	DSeq uint64 // consumer sequence
	Time int64  // Unix ns
}

// Append appends the encoded command to b.
func (c *ConsumerCreate) Append(b []byte) []byte {
	b = append(b, byte(KindConsumerCreate))
	b = appendBytes(b, c.Name)
	b = binary.AppendVarint(b, c.Created)
	return append(b, c.Config...)
}

// Append appends the encoded command to b.
func (c *ConsumerDelete) Append(b []byte) []byte {
	b = append(b, byte(KindConsumerDelete))
	b = appendBytes(b, c.Name)
	return binary.AppendVarint(b, c.Created)
}

// Append appends the encoded command to b.
func (c *ConsumerState) Append(b []byte) []byte {
	b = append(b, byte(KindConsumerState))
	b = appendBytes(b, c.Name)
	return append(b, c.State...)
}

// Append appends the encoded command to b.
func (c *ConsumerDelivered) Append(b []byte) []byte {
	b = append(b, byte(KindConsumerDelivered))
	b = appendBytes(b, c.Name)
	b = binary.AppendUvarint(b, c.Rev)
	b = binary.AppendVarint(b, c.Time)
	b = binary.AppendUvarint(b, c.DSeq)
	b = binary.AppendUvarint(b, uint64(len(c.Ranges)))
	prev := uint64(0)
	for _, r := range c.Ranges {
		// Encode the distance from the previous range, which is usually small and so takes few
		// bytes. Unsigned wrap-around keeps the difference exact for any two sequences.
		b = binary.AppendVarint(b, int64(r.First-prev))
		b = binary.AppendUvarint(b, r.Count)
		b = binary.AppendUvarint(b, r.Attempt)
		prev = r.First + r.Count
	}
	return b
}

// Append appends the encoded command to b.
func (c *ConsumerEvent) Append(b []byte) []byte {
	b = append(b, byte(c.Kind))
	b = appendBytes(b, c.Name)
	b = binary.AppendUvarint(b, c.Rev)
	b = binary.AppendUvarint(b, c.Seq)
	b = binary.AppendUvarint(b, c.DSeq)
	return binary.AppendVarint(b, c.Time)
}

// ConsumerName returns the name of the consumer that the command concerns. It
// aliases b.
func ConsumerName(b []byte) ([]byte, error) {
	if !IsConsumer(KindOf(b)) {
		return nil, malformed(KindOf(b))
	}
	r := varint.NewReader(b[1:])
	name := r.Bytes()
	if r.Failed() {
		return nil, malformed(KindOf(b))
	}
	return name, nil
}

// checkEnd returns an error if r has failed or has unread bytes.
func checkEnd(r *varint.Reader, k Kind) error {
	if r.Failed() || r.Len() != 0 {
		return malformed(k)
	}
	return nil
}

// Decode sets c to the command in b. Config aliases b.
func (c *ConsumerCreate) Decode(b []byte) error {
	r := newReader(b, KindConsumerCreate)
	*c = ConsumerCreate{Name: r.Text(), Created: r.Int(), Config: r.Rest()}
	if r.Failed() {
		return malformed(KindConsumerCreate)
	}
	return nil
}

// Decode sets c to the command in b.
func (c *ConsumerDelete) Decode(b []byte) error {
	r := newReader(b, KindConsumerDelete)
	*c = ConsumerDelete{Name: r.Text(), Created: r.Int()}
	return checkEnd(&r, KindConsumerDelete)
}

// Decode sets c to the command in b. State aliases b.
func (c *ConsumerState) Decode(b []byte) error {
	r := newReader(b, KindConsumerState)
	*c = ConsumerState{Name: r.Text(), State: r.Rest()}
	if r.Failed() {
		return malformed(KindConsumerState)
	}
	return nil
}

// Decode sets c to the command in b, reusing Ranges, and Name if it is the same.
func (c *ConsumerDelivered) Decode(b []byte) error {
	r := newReader(b, KindConsumerDelivered)
	c.Name, c.Rev, c.Time, c.DSeq = readName(&r, c.Name), r.Uint(), r.Int(), r.Uint()
	n := r.Uint()
	if n > uint64(r.Len()/3) { // a range takes at least three bytes
		r.Fail()
		n = 0
	}
	c.Ranges = c.Ranges[:0]
	prev, total := uint64(0), uint64(0)
	for range n {
		g := Range{First: prev + uint64(r.Int()), Count: r.Uint(), Attempt: r.Uint()}
		total += g.Count
		if !r.Failed() && (g.Count == 0 || g.Attempt == 0 || g.First == 0 ||
			g.Count > math.MaxUint64-g.First || total < g.Count || total > math.MaxUint64-c.DSeq) {
			r.Fail()
		}
		if r.Failed() {
			break
		}
		c.Ranges = append(c.Ranges, g)
		prev = g.First + g.Count
	}
	return checkEnd(&r, KindConsumerDelivered)
}

// readName reads a string. If the string equals was, it returns was and allocates nothing.
func readName(r *varint.Reader, was string) string {
	b := r.Bytes()
	if string(b) == was {
		return was
	}
	return string(b)
}

// Decode sets c to the command in b, which may have any event kind. It reuses Name if the name is
// unchanged.
func (c *ConsumerEvent) Decode(b []byte) error {
	k := KindOf(b)
	if k < KindConsumerAck || k > KindConsumerReset {
		return malformed(k)
	}
	r := newReader(b, k)
	*c = ConsumerEvent{
		Kind: k, Name: readName(&r, c.Name), Rev: r.Uint(),
		Seq: r.Uint(), DSeq: r.Uint(), Time: r.Int(),
	}
	return checkEnd(&r, k)
}
