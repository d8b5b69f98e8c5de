package frame

import (
	"encoding/binary"
	"fmt"

	"petiole/internal/base/varint"
)

// Frame types of [FeatureLive]. Either end sends them.
//
//	interest = version | change…      change  = op | channel | subject | queue | [access]
//	messages = version | message…     message = flags | channel | subject | [shown] | [reply] |
//	live lane = urgency                         [count | group…] | header | data
//
// The version counts the changes of the sender's interest. Messages name the version at which they
// left, and the receiver applies the interest up to that version first.
const (
	TypeInterest Type = 0x20 // on the control lane: changes of the sender's subscriptions
	TypeMessages Type = 0x21 // live lane: one or more messages
	TypeLiveLane Type = 0x22 // live lane: the first frame
	TypeRetained Type = 0x2f // on a lane of its own: a request about retained MQTT messages; the first one is empty
)

// InterestOp says how an [Interest] changes the set of subscriptions that one end has announced.
type InterestOp uint8

// Kinds of change to the announced subscriptions.
const (
	InterestAdd      InterestOp = iota
	InterestRemove              // undoes InterestAdd
	InterestReset               // withdraws all subscriptions announced earlier on the channel
	InterestOverflow            // like InterestReset, and also says that the sender has too many queue groups to announce
)

// Interest is one change of the subscriptions that an end has announced on a channel.
type Interest struct {
	Op             InterestOp
	Channel        uint64
	Subject, Queue string
	Standby        bool   // the subscribers are MQTT sessions that are away; needs [FeatureStandby]
	Access         string // what their permissions leave of Subject, as guard.Access.ShortKey writes it; needs [FeatureStandby]
}

// Flags in the encoded op.
const (
	opStandby = 0x80 // Interest.Standby
	opAccess  = 0x40 // Interest.Access follows
)

// interestFrame is the size in bytes at which AppendInterest begins another frame.
const interestFrame = 32 << 10

// AppendInterest appends the subscription changes as one or more frames. Only the last frame
// carries version; the others carry 0.
func AppendInterest(dst []byte, version uint64, changes []Interest) []byte {
	var body []byte
	for _, c := range changes {
		if len(body) >= interestFrame {
			dst, body = Append(dst, TypeInterest, append([]byte{0}, body...), false), body[:0]
		}
		op := byte(c.Op)
		if c.Standby {
			op |= opStandby
		}
		if c.Access != "" {
			op |= opAccess
		}
		body = binary.AppendUvarint(append(body, op), c.Channel)
		body = appendString(appendString(body, c.Subject), c.Queue)
		if c.Access != "" {
			body = appendString(body, c.Access)
		}
	}
	return Append(dst, TypeInterest, append(binary.AppendUvarint(nil, version), body...), false)
}

// DecodeInterest decodes the content of a [TypeInterest] frame.
func DecodeInterest(content []byte) (version uint64, changes []Interest, err error) {
	in := varint.NewReader(content)
	for version = in.Uint(); in.Len() > 0; {
		op := in.Byte()
		c := Interest{Op: InterestOp(op &^ (opStandby | opAccess)), Channel: in.Uint(), Subject: in.Text(), Queue: in.Text(), Standby: op&opStandby != 0}
		if op&opAccess != 0 {
			c.Access = in.Text()
		}
		if c.Op > InterestOverflow {
			in.Fail()
		}
		changes = append(changes, c)
	}
	if in.Failed() {
		return 0, nil, fmt.Errorf("interest: %w", ErrMalformed)
	}
	return version, changes, nil
}

// Message is a live message.
type Message struct {
	Channel uint64 // the live entry, or another kind of traffic that package live defines
	Subject []byte // the subject that routes the message, without the channel's prefix
	Shown   []byte // the subject that subscribers see, if it differs; only consumers' deliveries have one
	Reply   []byte // the reply subject X with its authentication tag, as "TAG.X"
	Groups  []string

	Header, Data []byte

	Request  bool // a client chose the subject under its own permissions
	Exported bool // an exported stream at the edge has also stored the message
}

// Flags of a message.
const (
	messageRequest = 1 << iota
	messageExported
	messageShown
	messageReply
	messageGroups
	messageFlags = 1<<iota - 1
)

// MaxGroups bounds the queue groups of one message.
const MaxGroups = 512

// AppendHead appends the encoded message up to and including the length of m.Data. The caller must
// append the bytes of m.Data.
func (m *Message) AppendHead(dst []byte) []byte {
	var flags byte
	if m.Request {
		flags |= messageRequest
	}
	if m.Exported {
		flags |= messageExported
	}
	if len(m.Shown) > 0 {
		flags |= messageShown
	}
	if len(m.Reply) > 0 {
		flags |= messageReply
	}
	if len(m.Groups) > 0 {
		flags |= messageGroups
	}
	field := func(b []byte) { dst = append(binary.AppendUvarint(dst, uint64(len(b))), b...) }
	dst = binary.AppendUvarint(append(dst, flags), m.Channel)
	field(m.Subject)
	if len(m.Shown) > 0 {
		field(m.Shown)
	}
	if len(m.Reply) > 0 {
		field(m.Reply)
	}
	if len(m.Groups) > 0 {
		dst = binary.AppendUvarint(dst, uint64(len(m.Groups)))
		for _, g := range m.Groups {
			dst = appendString(dst, g)
		}
	}
	field(m.Header)
	return binary.AppendUvarint(dst, uint64(len(m.Data)))
}

// Decode reads the next message of a [TypeMessages] frame. Its byte slices alias the frame.
func (m *Message) Decode(in *varint.Reader) error {
	flags := in.Byte()
	m.Channel, m.Subject = in.Uint(), in.Bytes()
	m.Request, m.Exported = flags&messageRequest != 0, flags&messageExported != 0
	m.Shown, m.Reply, m.Groups = nil, nil, nil
	if flags&messageShown != 0 {
		m.Shown = in.Bytes()
	}
	if flags&messageReply != 0 {
		m.Reply = in.Bytes()
	}
	if flags&messageGroups != 0 {
		n := in.Count(1)
		if n > MaxGroups {
			return fmt.Errorf("live message for %d queue groups: %w", n, ErrTooLarge)
		}
		for range n {
			m.Groups = append(m.Groups, in.Text())
		}
	}
	m.Header, m.Data = in.Bytes(), in.Bytes()
	if in.Failed() || flags&^messageFlags != 0 {
		return fmt.Errorf("live message: %w", ErrMalformed)
	}
	return nil
}

// AppendPart appends one frame of a longer content, so that a writer need not hold all of it. Later
// parts have the type [TypeContinue]. payload has between 1 and [MaxPayload] bytes.
func AppendPart(dst []byte, t Type, payload []byte, more, compress bool) []byte {
	var flags uint8
	if more {
		flags = FlagMore
	}
	return appendOne(dst, t, flags, payload, compress)
}
