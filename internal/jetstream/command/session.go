package command

import (
	"encoding/binary"
	"math"

	"petiole/internal/base/varint"
	"petiole/internal/nats/access/guard"
)

// Kinds of the commands of MQTT sessions. Only the queue of an account's sessions has such records.
const (
	KindSessionConnect Kind = 96 + iota // SessionConnect
	KindSessionUpdate                   // SessionUpdate
	KindSessionClose                    // SessionClose
	KindSessionSweep                    // SessionSweep
	kindSessionEnd
)

// IsSession reports whether kind is that of a session command.
func IsSession(kind Kind) bool { return kind >= KindSessionConnect && kind < kindSessionEnd }

// Never is the expiry interval of a session that does not expire.
const Never = math.MaxUint32

// Will is the message that the server publishes for a client whose connection is lost.
type Will struct {
	Subject, Reply string
	Header, Data   []byte // the header also holds the QoS and the properties
	Retain         bool
	Delay          uint32 // seconds
}

// AppendWill appends w, which may be nil, to dst.
func AppendWill(dst []byte, w *Will) []byte {
	dst = appendFlags(dst, w != nil, w != nil && w.Retain)
	if w == nil {
		return dst
	}
	dst = appendBytes(appendBytes(dst, w.Subject), w.Reply)
	return appendUints(appendBytes(appendBytes(dst, w.Header), w.Data), uint64(w.Delay))
}

// ReadWill reads what AppendWill wrote. The result shares no memory with r.
func ReadWill(r *varint.Reader) *Will {
	var present, retain bool
	readFlags(r, &present, &retain)
	if !present {
		return nil
	}
	return &Will{Subject: r.Text(), Reply: r.Text(), Header: []byte(r.Text()), Data: []byte(r.Text()), Retain: retain, Delay: uint32(r.Uint())}
}

// Subscription is one topic filter of a session.
type Subscription struct {
	Filter   string   // as the client wrote it; unique within the session
	Subjects []string // what the filter maps to
	Group    string   // the queue group of a shared subscription, without white space; else empty
	ID       uint32   // the client's subscription identifier; 0: none
	QoS      byte

	NoLocal, RetainAsPublished bool
	// Retained is set while retained messages remain to be sent. The session's queued messages wait
	// meanwhile. Place is the sequence of the last retained message that was put in flight.
	Retained bool
	Place    uint64
	// LiveFrom is the sequence of the first message that was retained after the subscription began, or 0
	// if that is unknown.
	LiveFrom uint64

	// Access is not part of the encoding. Only a [Permit] changes it.
	Access guard.Access
}

// Permit sets which messages are queued for a subscription from now on.
type Permit struct {
	Filter string
	Access guard.Access
}

// Grant is what a JWT or an auth callout has granted a session's user. It has no credentials.
type Grant struct {
	Expires int64  // Unix time in seconds; 0 is never
	Claims  string // for the code that decides logins; may be empty
}

// AppendTo appends the grant to dst.
func (g Grant) AppendTo(dst []byte) []byte {
	return appendBytes(binary.AppendVarint(dst, g.Expires), g.Claims)
}

// ReadGrant reads what [Grant.AppendTo] wrote. At the end of r it returns no grant.
func ReadGrant(r *varint.Reader) Grant {
	if r.Len() == 0 {
		return Grant{}
	}
	return Grant{r.Int(), r.Text()}
}

// AppendAccess appends a to dst.
func AppendAccess(dst []byte, a guard.Access) []byte {
	dst = appendUints(dst, uint64(len(a)))
	for _, p := range a {
		dst = appendStrings(appendStrings(dst, p.Allow), p.Deny)
	}
	return dst
}

// ReadAccess reads what AppendAccess wrote.
func ReadAccess(r *varint.Reader) (a guard.Access) {
	for range r.Count(2) {
		a = append(a, guard.Permission{Allow: readStrings(r), Deny: readStrings(r)})
	}
	return a
}

// AppendTo appends the subscription to dst.
func (s *Subscription) AppendTo(dst []byte) []byte {
	dst = appendBytes(appendStrings(appendBytes(dst, s.Filter), s.Subjects), s.Group)
	dst = appendUints(dst, uint64(s.ID), uint64(s.QoS), s.Place, s.LiveFrom)
	return appendFlags(dst, s.NoLocal, s.RetainAsPublished, s.Retained)
}

// ReadSubscription reads what [Subscription.AppendTo] wrote.
func ReadSubscription(r *varint.Reader) Subscription {
	s := Subscription{Filter: r.Text(), Subjects: readStrings(r), Group: r.Text(), ID: uint32(r.Uint()), QoS: byte(r.Uint()), Place: r.Uint(), LiveFrom: r.Uint()}
	readFlags(r, &s.NoLocal, &s.RetainAsPublished, &s.Retained)
	return s
}

// Inbound is a QoS 2 message that a client has published and not released yet.
type Inbound struct {
	Packet       uint16
	Epoch, Count uint64 // the sequence by which streams recognize a repeat
	Hash         uint64 // of topic and payload
}

// AppendInbound appends a list to dst.
func AppendInbound(dst []byte, list []Inbound) []byte {
	dst = appendUints(dst, uint64(len(list)))
	for _, in := range list {
		dst = appendUints(dst, uint64(in.Packet), in.Epoch, in.Count, in.Hash)
	}
	return dst
}

// ReadInbound reads what AppendInbound wrote.
func ReadInbound(r *varint.Reader) (list []Inbound) {
	for range r.Count(4) {
		list = append(list, Inbound{Packet: uint16(r.Uint()), Epoch: r.Uint(), Count: r.Uint(), Hash: r.Uint()})
	}
	return list
}

// SessionConnect gives a client's session to a new connection. It creates the session if necessary.
type SessionConnect struct {
	ClientID, Owner string
	// Epoch names the connection in later records. It must exceed all earlier epochs of the queue.
	Epoch  uint64
	Expiry uint32 // seconds for which the session outlives the connection, or Never
	Window uint16 // the most messages that may be in flight to the client
	Clean  bool   // discard the existing session first
	// WillOnly marks the record of a connection whose session is not persistent. Only its will is
	// stored.
	WillOnly bool
	Will     *Will
}

// AppendTo appends the record to dst.
func (c *SessionConnect) AppendTo(dst []byte) []byte {
	dst = appendBytes(appendBytes(append(dst, byte(KindSessionConnect)), c.ClientID), c.Owner)
	dst = appendUints(dst, c.Epoch, uint64(c.Expiry), uint64(c.Window))
	return AppendWill(appendFlags(dst, c.Clean, c.WillOnly), c.Will)
}

// Decode reads a record.
func (c *SessionConnect) Decode(b []byte) error {
	r := newReader(b, KindSessionConnect)
	*c = SessionConnect{ClientID: r.Text(), Owner: r.Text(), Epoch: r.Uint(), Expiry: uint32(r.Uint()), Window: uint16(r.Uint())}
	readFlags(&r, &c.Clean, &c.WillOnly)
	c.Will = ReadWill(&r)
	if r.Failed() {
		return malformed(KindSessionConnect)
	}
	return nil
}

// SessionUpdate changes the session of a connected client. Its lists apply in the order of the
// fields.
type SessionUpdate struct {
	Epoch uint64

	// Declined has packets of shared subscriptions that the client cannot get. Their messages return
	// to the group. The packets must also be in Received or Completed.
	Declined  []uint16
	Received  []uint16 // packets to the client: it has sent PUBREC
	Completed []uint16 // packets to the client: it has sent PUBACK or PUBCOMP, or will never get them
	Released  []uint16 // packets from the client: it has sent PUBREL
	Opened    []Inbound

	Unsubscribed []string // filters
	Subscribed   []Subscription
	RetainedSent []string // filters whose retained messages are all in flight or sent

	// Permits also applies to a session without a connection. Older rules ignore it.
	Permits []Permit
	// Yield says that the connection's login has ended. It takes no more messages, and returns those of shared
	// subscriptions at QoS 1. It is stored and ignored like Permits.
	Yield bool
	// Grant, unless it is zero, becomes the session's grant until the next connection. It is stored and ignored like Permits.
	Grant Grant
}

// AppendTo appends the record to dst.
func (c *SessionUpdate) AppendTo(dst []byte) []byte {
	dst = appendPackets(appendUints(append(dst, byte(KindSessionUpdate)), c.Epoch), c.Declined)
	dst = appendPackets(appendPackets(appendPackets(dst, c.Received), c.Completed), c.Released)
	dst = appendStrings(AppendInbound(dst, c.Opened), c.Unsubscribed)
	dst = appendUints(dst, uint64(len(c.Subscribed)))
	for i := range c.Subscribed {
		dst = c.Subscribed[i].AppendTo(dst)
	}
	granted := c.Grant != Grant{}
	dst = appendStrings(dst, c.RetainedSent)
	if len(c.Permits) > 0 || c.Yield || granted {
		dst = appendUints(dst, uint64(len(c.Permits)))
	}
	for _, p := range c.Permits {
		dst = AppendAccess(appendBytes(dst, p.Filter), p.Access)
	}
	if c.Yield || granted {
		dst = appendFlags(dst, c.Yield)
	}
	if granted {
		dst = c.Grant.AppendTo(dst)
	}
	return dst
}

// Decode reads a record.
func (c *SessionUpdate) Decode(b []byte) error {
	r := newReader(b, KindSessionUpdate)
	*c = SessionUpdate{
		Epoch: r.Uint(), Declined: readPackets(&r), Received: readPackets(&r), Completed: readPackets(&r), Released: readPackets(&r),
		Opened: ReadInbound(&r), Unsubscribed: readStrings(&r),
	}
	for range r.Count(7) {
		c.Subscribed = append(c.Subscribed, ReadSubscription(&r))
	}
	c.RetainedSent = readStrings(&r)
	if r.Len() > 0 {
		for range r.Count(2) {
			c.Permits = append(c.Permits, Permit{r.Text(), ReadAccess(&r)})
		}
		c.Yield = r.Len() > 0 && r.Byte() == 1
		c.Grant = ReadGrant(&r)
	}
	if r.Failed() {
		return malformed(KindSessionUpdate)
	}
	return nil
}

// SessionClose records that a session has no connection. Further such records remove its will, or
// end it.
type SessionClose struct {
	Epoch    uint64 // of the session's latest connection
	At       int64  // when the connection ended, on the age clock
	Expiry   uint32 // see SessionConnect; 0 ends the session
	DropWill bool   // the will is published or cancelled
}

// AppendTo appends the record to dst.
func (c *SessionClose) AppendTo(dst []byte) []byte {
	dst = appendUints(append(dst, byte(KindSessionClose)), c.Epoch, uint64(c.Expiry))
	return appendFlags(binary.AppendVarint(dst, c.At), c.DropWill)
}

// Decode reads a record.
func (c *SessionClose) Decode(b []byte) error {
	r := newReader(b, KindSessionClose)
	*c = SessionClose{Epoch: r.Uint(), Expiry: uint32(r.Uint()), At: r.Int()}
	readFlags(&r, &c.DropWill)
	if r.Failed() {
		return malformed(KindSessionClose)
	}
	return nil
}

// SessionSweep removes more of the messages that no session needs.
type SessionSweep struct {
	// Free is a number of bytes to free by dropping the oldest messages, because the disk is full.
	Free uint64
	// Passed has messages of the shared subscription Group that members without a persistent session have taken. Older
	// rules ignore both.
	Group  string
	Passed []uint64
}

// AppendTo appends the record to dst.
func (c *SessionSweep) AppendTo(dst []byte) []byte {
	dst = appendUints(append(dst, byte(KindSessionSweep)), c.Free)
	if c.Group == "" && len(c.Passed) == 0 {
		return dst
	}
	return appendUints(appendUints(appendBytes(dst, c.Group), uint64(len(c.Passed))), c.Passed...)
}

// Decode reads a record.
func (c *SessionSweep) Decode(b []byte) error {
	r := newReader(b, KindSessionSweep)
	*c = SessionSweep{Free: r.Uint()}
	if r.Len() > 0 {
		c.Group = r.Text()
		for range r.Count(1) {
			c.Passed = append(c.Passed, r.Uint())
		}
	}
	if r.Failed() {
		return malformed(KindSessionSweep)
	}
	return nil
}

func appendFlags(dst []byte, flags ...bool) []byte {
	var b byte
	for i, set := range flags {
		if set {
			b |= 1 << i
		}
	}
	return append(dst, b)
}

func readFlags(r *varint.Reader, flags ...*bool) {
	b := r.Byte()
	for i, flag := range flags {
		*flag = b&(1<<i) != 0
	}
}

func appendStrings(dst []byte, list []string) []byte {
	dst = appendUints(dst, uint64(len(list)))
	for _, s := range list {
		dst = appendBytes(dst, s)
	}
	return dst
}

func readStrings(r *varint.Reader) (list []string) {
	for range r.Count(1) {
		list = append(list, r.Text())
	}
	return list
}

func appendPackets(dst []byte, list []uint16) []byte {
	dst = appendUints(dst, uint64(len(list)))
	for _, id := range list {
		dst = appendUints(dst, uint64(id))
	}
	return dst
}

func readPackets(r *varint.Reader) (list []uint16) {
	for range r.Count(1) {
		list = append(list, uint16(r.Uint()))
	}
	return list
}
