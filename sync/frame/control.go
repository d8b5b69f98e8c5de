package frame

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/exportdata"
)

// AuthKind says how an edge logs in. Every edge also proves that it owns its device key.
type AuthKind uint8

// Kinds of authentication.
const (
	AuthDevice   AuthKind = 0 // by the device key alone
	AuthPassword AuthKind = 1 // user and password
	AuthNKey     AuthKind = 2 // a user nkey that signs the connection's secret
	AuthJWT      AuthKind = 3 // like AuthNKey, with the user's JWT
	AuthInvite   AuthKind = 4 // an invitation's secret in Password; it registers the device key
)

// Hello is the edge's first frame.
type Hello struct {
	MinVersion, MaxVersion uint64
	Features               uint64
	EdgeID                 string // public device nkey ("U…")
	Name                   string // server name
	Software               string // version of the program
	Auth                   AuthKind
	User, Password         string // set for AuthPassword and AuthInvite
	NKey                   string // the user's public nkey; set for AuthNKey and AuthJWT
	JWT                    string // set for AuthJWT

	// Signed is the encoded form of the fields above, which the signatures cover. DecodeHello sets
	// it, and it aliases the frame's content.
	Signed []byte
	// DeviceSig and NKeySig are signatures of SigningInput by the device key
	// and by NKey.
	DeviceSig, NKeySig []byte
}

// AppendSigned appends the part of h that signatures cover.
func (h *Hello) AppendSigned(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, h.MinVersion)
	dst = binary.AppendUvarint(dst, h.MaxVersion)
	dst = binary.AppendUvarint(dst, h.Features)
	dst = appendString(dst, h.EdgeID)
	dst = appendString(dst, h.Name)
	dst = appendString(dst, h.Software)
	dst = append(dst, byte(h.Auth))
	dst = appendString(dst, h.User)
	dst = appendString(dst, h.Password)
	dst = appendString(dst, h.NKey)
	if h.JWT != "" {
		dst = appendString(dst, h.JWT)
	}
	return dst
}

// SigningInput returns the bytes that an edge signs: the secret exported from the TLS connection
// and a digest of the hello's fields. So a signature is invalid on another connection, or if a
// field changes.
func SigningInput(exporter, signed []byte) []byte {
	sum := sha256.Sum256(signed)
	b := append([]byte("petiole link v1 hello\x00"), exporter...)
	return append(b, sum[:]...)
}

// Append appends h as a frame. It ignores h.Signed and encodes the fields again.
func (h *Hello) Append(dst []byte) []byte {
	signed := h.AppendSigned(nil)
	c := binary.AppendUvarint(nil, uint64(len(signed)))
	c = append(c, signed...)
	c = appendString(c, string(h.DeviceSig))
	c = appendString(c, string(h.NKeySig))
	return Append(dst, TypeHello, c, false)
}

// DecodeHello decodes a hello's content. Fields of later versions at the end
// of the signed part are ignored, as they are in every control frame.
func DecodeHello(content []byte) (Hello, error) {
	out := varint.NewReader(content)
	h := Hello{Signed: readBytes(&out)}
	h.DeviceSig, h.NKeySig = readBytes(&out), readBytes(&out)
	in := varint.NewReader(h.Signed)
	h.MinVersion, h.MaxVersion, h.Features = in.Uint(), in.Uint(), in.Uint()
	h.EdgeID, h.Name, h.Software = in.Text(), in.Text(), in.Text()
	h.Auth = AuthKind(in.Byte())
	h.User, h.Password, h.NKey = in.Text(), in.Text(), in.Text()
	if in.Len() > 0 {
		h.JWT = in.Text()
	}
	if in.Failed() || out.Failed() {
		return Hello{}, fmt.Errorf("hello: %w", ErrMalformed)
	}
	return h, nil
}

// Welcome is the hub's answer to Hello.
type Welcome struct {
	Version    uint64 // the negotiated protocol version
	Features   uint64 // the feature bits that both ends support
	HubID      string
	Name       string
	Software   string
	MaxMessage uint64 // largest message that the hub accepts, in bytes
	Window     uint64 // limit on an export's bytes in flight; 0: the edge decides
	// Account is the hub account that the edge writes to; empty: the global account.
	Account string
	// Identity tells the hubs of one host apart. It outlives restarts, and all nodes of a cluster share it.
	Identity string
}

// Append appends w as a frame.
func (w *Welcome) Append(dst []byte) []byte {
	c := binary.AppendUvarint(nil, w.Version)
	c = binary.AppendUvarint(c, w.Features)
	c = appendString(c, w.HubID)
	c = appendString(c, w.Name)
	c = appendString(c, w.Software)
	c = binary.AppendUvarint(c, w.MaxMessage)
	c = binary.AppendUvarint(c, w.Window)
	if w.Account != "" || w.Identity != "" {
		c = appendString(c, w.Account)
	}
	if w.Identity != "" {
		c = appendString(c, w.Identity)
	}
	return Append(dst, TypeWelcome, c, false)
}

// DecodeWelcome decodes a welcome's content.
func DecodeWelcome(content []byte) (Welcome, error) {
	in := varint.NewReader(content)
	w := Welcome{
		Version: in.Uint(), Features: in.Uint(),
		HubID: in.Text(), Name: in.Text(), Software: in.Text(),
		MaxMessage: in.Uint(), Window: in.Uint(),
	}
	if in.Len() > 0 {
		w.Account = in.Text()
	}
	if in.Len() > 0 {
		w.Identity = in.Text()
	}
	if in.Failed() {
		return Welcome{}, fmt.Errorf("welcome: %w", ErrMalformed)
	}
	return w, nil
}

// Offer is the frame with which an edge asks to start an export. The edge numbers its offers from 1
// and never reuses an ID on a connection. An export that has to start over gets a new offer.
type Offer struct {
	ID          uint32
	Stream      string // the edge's stream, at most MaxName bytes
	To          string // the hub's stream, at most MaxName bytes
	UID         exportdata.UID
	Incarnation uint64
	Base        uint64
	First, Last uint64 // the sequences that the edge holds, for display
	// Account is the account of the edge's stream, for display; empty: the global account. Older
	// hubs ignore it.
	Account string
	// Prefix is prepended to the messages' subjects at the hub. Origin adds headers that name their
	// source. Both need FeatureAnnotate.
	Prefix string
	Origin bool
	// Nested asks the hub to keep the origin headers that a site has added.
	Nested bool
	// Kept is the last sequence that a hub has acknowledged, if the edge still has that message. A hub with an
	// earlier position has gone back.
	Kept uint64
}

// The flags of an encoded offer.
const (
	offerOrigin = 1 << iota
	offerNested
)

// MaxName is the longest name of a stream, in bytes.
const MaxName = 255

// MaxOffers bounds the concurrent exports on one connection.
const MaxOffers = exportdata.MaxExports

// Append appends o as a frame.
func (o *Offer) Append(dst []byte) []byte {
	c := binary.AppendUvarint(nil, uint64(o.ID))
	c = appendString(c, o.Stream)
	c = appendString(c, o.To)
	c = append(c, o.UID[:]...)
	c = binary.AppendUvarint(c, o.Incarnation)
	c = binary.AppendUvarint(c, o.Base)
	c = binary.AppendUvarint(c, o.First)
	c = binary.AppendUvarint(c, o.Last)
	marked := o.Prefix != "" || o.Origin || o.Nested || o.Kept > 0
	if o.Account != "" || marked {
		c = appendString(c, o.Account)
	}
	if marked {
		c = appendString(c, o.Prefix)
		flags := byte(0)
		if o.Origin {
			flags |= offerOrigin
		}
		if o.Nested {
			flags |= offerNested
		}
		c = append(c, flags)
	}
	if o.Kept > 0 {
		c = binary.AppendUvarint(c, o.Kept)
	}
	return Append(dst, TypeOffer, c, false)
}

// DecodeOffer decodes an offer's content.
func DecodeOffer(content []byte) (Offer, error) {
	in := varint.NewReader(content)
	id := in.Uint()
	o := Offer{ID: uint32(id), Stream: in.Text(), To: in.Text()}
	in.Fill(o.UID[:])
	o.Incarnation, o.Base, o.First, o.Last = in.Uint(), in.Uint(), in.Uint(), in.Uint()
	if in.Len() > 0 {
		o.Account = in.Text()
	}
	if in.Len() > 0 {
		o.Prefix = in.Text()
		flags := in.Byte()
		o.Origin, o.Nested = flags&offerOrigin != 0, flags&offerNested != 0
	}
	if in.Len() > 0 {
		o.Kept = in.Uint()
	}
	if in.Failed() || id == 0 || id > 1<<32-1 || o.To == "" || len(o.To) > MaxName || len(o.Stream) > MaxName || len(o.Account) > MaxName {
		return Offer{}, fmt.Errorf("offer: %w", ErrMalformed)
	}
	return o, nil
}

// Position is an export's progress at the hub. The hub stores it atomically with the messages.
type Position struct {
	Incarnation uint64
	Through     uint64                  // every sequence up to and including this one is stored, was rejected, or was reported as missing
	Chain       exportdata.Chain        // the hash chain over this incarnation's messages and gaps up to Through
	History     []exportdata.ChainPoint // last sequence and hash of each of the latest batches, oldest first; the last batch ends at Through
	Gaps        uint64                  // number of sequences that the edge reported as lost or that the hub's stream rejected
	Msgs        uint64                  // number of messages stored so far
	// Past lists where earlier incarnations ended, oldest first. Only an Accept carries it.
	Past []IncarnationEnd
	// Others lists the edge's other streams that have written to the hub's stream. Only an Accept
	// carries it.
	Others []OtherStream
	// Damaged counts the messages that the hub's stream has lost together with positions. Marks has
	// the export's source marks, or without a position those of the other streams. Only an Accept
	// carries them.
	Damaged uint64
	Tails   []exportdata.SourceTail
	// Unclaimed counts the messages of the hub's stream that belong to no position, as in a former mirror.
	// Only an Accept without a position carries it.
	Unclaimed uint64
	// Nested says that the hub agrees to [Offer.Nested]. Only an Accept carries it.
	Nested bool
	// XXH64Of09 is always set in an Accept, because an edge of 0.9 would otherwise chain its batches with SHA-256.
	XXH64Of09 bool
}

// OtherStream says how many messages a hub's stream has stored from one stream of an edge.
type OtherStream struct {
	UID     exportdata.UID
	Msgs    uint64
	Through uint64 // the hub's position
}

// MaxOthers bounds Position.Others. A list of that length may be incomplete.
const MaxOthers = 255

// MaxPast bounds Position.Past.
const MaxPast = 1024

// MaxHistory bounds Position.History.
const MaxHistory = 64

func appendPosition(c []byte, p *Position) []byte {
	c = binary.AppendUvarint(c, p.Incarnation)
	c = binary.AppendUvarint(c, p.Through)
	c = append(c, p.Chain[:]...)
	c = binary.AppendUvarint(c, p.Gaps)
	c = binary.AppendUvarint(c, p.Msgs)
	history := p.History[max(0, len(p.History)-MaxHistory):]
	c = binary.AppendUvarint(c, uint64(len(history)))
	for _, r := range history {
		c = binary.AppendUvarint(c, r.Through)
		c = append(c, r.Chain[:]...)
	}
	return c
}

func readPosition(in *varint.Reader) Position {
	p := Position{Incarnation: in.Uint(), Through: in.Uint()}
	in.Fill(p.Chain[:])
	p.Gaps, p.Msgs = in.Uint(), in.Uint()
	n := in.Uint()
	if n > MaxHistory {
		in.Fail()
		return p
	}
	for ; n > 0 && !in.Failed(); n-- {
		r := exportdata.ChainPoint{Through: in.Uint()}
		in.Fill(r.Chain[:])
		p.History = append(p.History, r)
	}
	return p
}

func readPast(in *varint.Reader) []IncarnationEnd {
	n := in.Uint()
	if n > MaxPast {
		in.Fail()
		return nil
	}
	list := make([]IncarnationEnd, 0, n)
	for ; n > 0 && !in.Failed(); n-- {
		list = append(list, IncarnationEnd{Incarnation: in.Uint(), Through: in.Uint()})
	}
	return list
}

func readOthers(in *varint.Reader) []OtherStream {
	n := in.Uint()
	if n > MaxOthers {
		in.Fail()
		return nil
	}
	list := make([]OtherStream, n)
	for i := range list {
		in.Fill(list[i].UID[:])
		list[i].Msgs = in.Uint()
	}
	return list
}

// Accept is the hub's response to an offer. Unless Error is set, the export may start. If Known is
// set, Position says which messages the hub already has.
type Accept struct {
	Offer    uint32
	Known    bool // the hub has received this export before, so Position is valid
	Position Position
	Error    Error // Code is CodeNone if accepted
}

// Flags at the end of an Accept.
const (
	acceptNested = 1 << iota
	acceptXXH64
)

func (p *Position) flags() (flags byte) {
	if p.Nested {
		flags |= acceptNested
	}
	if p.XXH64Of09 {
		flags |= acceptXXH64
	}
	return flags
}

// Append appends a as a frame.
func (a *Accept) Append(dst []byte) []byte {
	c := binary.AppendUvarint(nil, uint64(a.Offer))
	c = appendBool(c, a.Known)
	c = appendPosition(c, &a.Position)
	c = appendError(c, &a.Error)
	past := a.Position.Past[max(0, len(a.Position.Past)-MaxPast):]
	c = binary.AppendUvarint(c, uint64(len(past)))
	for _, r := range past {
		c = binary.AppendUvarint(c, r.Incarnation)
		c = binary.AppendUvarint(c, r.Through)
	}
	if others := a.Position.Others; others != nil {
		others = others[:min(len(others), MaxOthers)]
		c = binary.AppendUvarint(c, uint64(len(others)))
		for _, o := range others {
			c = binary.AppendUvarint(append(c, o.UID[:]...), o.Msgs)
		}
		for _, o := range others {
			c = binary.AppendUvarint(c, o.Through)
		}
		p, flags := &a.Position, a.Position.flags()
		if p.Damaged > 0 || len(p.Tails) > 0 || p.Unclaimed > 0 || flags != 0 {
			c = exportdata.AppendTails(binary.AppendUvarint(c, p.Damaged), p.Tails)
		}
		if p.Unclaimed > 0 || flags != 0 {
			c = binary.AppendUvarint(c, p.Unclaimed)
		}
		if flags != 0 {
			c = append(c, flags)
		}
	}
	return Append(dst, TypeAccept, c, false)
}

// DecodeAccept decodes an accept's content.
func DecodeAccept(content []byte) (Accept, error) {
	in := varint.NewReader(content)
	id := in.Uint()
	a := Accept{Offer: uint32(id), Known: in.Byte() != 0, Position: readPosition(&in), Error: readError(&in)}
	a.Position.Past = readPast(&in)
	if in.Len() > 0 { // the sender omits an empty tail
		a.Position.Others = readOthers(&in)
		for i := range a.Position.Others {
			a.Position.Others[i].Through = in.Uint()
		}
	}
	if in.Len() > 0 {
		a.Position.Damaged, a.Position.Tails = in.Uint(), exportdata.ReadTails(&in)
	}
	if in.Len() > 0 {
		a.Position.Unclaimed = in.Uint()
	}
	if in.Len() > 0 {
		flags := in.Byte()
		a.Position.Nested, a.Position.XXH64Of09 = flags&acceptNested != 0, flags&acceptXXH64 != 0
	}
	if in.Failed() || id == 0 || id > 1<<32-1 {
		return Accept{}, fmt.Errorf("accept: %w", ErrMalformed)
	}
	return a, nil
}

// AppendOpen appends the first frame of an export stream.
func AppendOpen(dst []byte, offer uint32) []byte {
	return Append(dst, TypeOpen, binary.AppendUvarint(nil, uint64(offer)), false)
}

// DecodeOpen returns the offer that an export stream belongs to.
func DecodeOpen(content []byte) (uint32, error) {
	in := varint.NewReader(content)
	id := in.Uint()
	if in.Failed() || id == 0 || id > 1<<32-1 {
		return 0, fmt.Errorf("open: %w", ErrMalformed)
	}
	return uint32(id), nil
}

// AppendPosition appends an acknowledgement of the offer up to p.
func AppendPosition(dst []byte, offer uint32, p *Position) []byte {
	c := binary.AppendUvarint(nil, uint64(offer))
	return Append(dst, TypePosition, appendPosition(c, p), false)
}

// DecodePosition decodes an acknowledgement.
func DecodePosition(content []byte) (uint32, Position, error) {
	in := varint.NewReader(content)
	id := in.Uint()
	p := readPosition(&in)
	if in.Failed() || id == 0 || id > 1<<32-1 {
		return 0, Position{}, fmt.Errorf("position: %w", ErrMalformed)
	}
	return uint32(id), p, nil
}

// Code classifies failures. It is also the QUIC application error code with
// which a connection is closed.
type Code uint64

// Codes of failures.
const (
	CodeNone       Code = 0  // no failure: a normal close
	CodeProtocol   Code = 1  // frames that break the format or their order
	CodeTooLarge   Code = 2  // a frame, message or hello beyond the limits
	CodeVersion    Code = 3  // no common protocol version
	CodeAuth       Code = 4  // unknown user, wrong password, unknown or unproven nkey
	CodeDenied     Code = 5  // the edge may not write this stream
	CodeSuperseded Code = 6  // a newer connection of the same edge id took over
	CodeShutdown   Code = 7  // the peer is going away
	CodeStale      Code = 8  // the hub has already received this export under a higher incarnation number
	CodeOrder      Code = 9  // a batch does not start right after the last sequence that the hub has
	CodeDiverged   Code = 10 // a batch's hash chain does not continue the one that the hub has stored
	CodeStorage    Code = 11 // the hub cannot store: full, or failed
	CodeBusy       Code = 12 // the hub is overloaded
	CodeInternal   Code = 13 // any other failure of the peer
	CodeTarget     Code = 14 // the hub's stream cannot take an export
	CodeTimeout    Code = 15 // the peer sent nothing in time
	CodeMoved      Code = 16 // another node has to serve the offer, or the connection: try again at once
)

var codeNames = [...]string{
	"none", "protocol", "too-large", "version", "auth", "denied", "superseded",
	"shutdown", "stale", "order", "diverged", "storage", "busy", "internal",
	"target", "timeout", "moved",
}

func (c Code) String() string {
	if c < Code(len(codeNames)) {
		return codeNames[c]
	}
	return fmt.Sprintf("code %d", uint64(c))
}

// Error is a failure that is sent to the peer. Text is shown to users. It names the cause, and the
// remedy if there is one.
type Error struct {
	Code       Code
	Offer      uint32 // the offer that failed; 0: the connection
	RetryAfter uint32 // minimum seconds before a retry; 0: the usual back-off
	Text       string
	// Revoked says that Text addresses the owner of a revoked device. It is not sent.
	Revoked bool
}

func (e *Error) Error() string {
	if e.Code == CodeShutdown || e.Code == CodeOrder { // these texts are complete without the code
		return e.Text
	}
	return fmt.Sprintf("%s (%v)", e.Text, e.Code)
}

// maxText bounds an error's text on the wire.
const maxText = 1024

func appendError(c []byte, e *Error) []byte {
	c = binary.AppendUvarint(c, uint64(e.Code))
	c = binary.AppendUvarint(c, uint64(e.Offer))
	c = binary.AppendUvarint(c, uint64(e.RetryAfter))
	return appendString(c, e.Text[:min(len(e.Text), maxText)])
}

func readError(in *varint.Reader) Error {
	code, offer, retry := in.Uint(), in.Uint(), in.Uint()
	text := readBytes(in)
	if offer > 1<<32-1 || retry > 1<<32-1 || len(text) > maxText {
		in.Fail()
	}
	return Error{Code: Code(code), Offer: uint32(offer), RetryAfter: uint32(retry), Text: string(text)}
}

// Append appends e as a frame.
func (e *Error) Append(dst []byte) []byte {
	return Append(dst, TypeError, appendError(nil, e), false)
}

// DecodeError decodes an error's content.
func DecodeError(content []byte) (*Error, error) {
	in := varint.NewReader(content)
	e := readError(&in)
	if in.Failed() {
		return nil, fmt.Errorf("error frame: %w", ErrMalformed)
	}
	return &e, nil
}

// PingSize is the payload of a ping. It makes the packet that carries it large
// enough for a restarted hub to answer with a stateless reset (RFC 9000,
// section 10.3), so that the edge learns of the restart at once.
const PingSize = 40

// AppendPing appends a ping that carries a number of the sender's choice.
func AppendPing(dst []byte, n uint64) []byte {
	var p [PingSize]byte
	binary.BigEndian.PutUint64(p[:], n)
	return Append(dst, TypePing, p[:], false)
}

// AppendPong appends the answer to a ping with that content.
func AppendPong(dst []byte, content []byte) []byte {
	return Append(dst, TypePong, content[:min(len(content), PingSize)], false)
}

func appendString(c []byte, s string) []byte {
	return append(binary.AppendUvarint(c, uint64(len(s))), s...)
}

func appendBool(c []byte, v bool) []byte {
	if v {
		return append(c, 1)
	}
	return append(c, 0)
}
