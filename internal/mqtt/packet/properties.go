package packet

import (
	"encoding/binary"
	"iter"

	"petiole/internal/nats/mqttspec"
)

// PropertyID identifies a property of MQTT 5.
type PropertyID uint8

// The properties.
const (
	PayloadFormat          PropertyID = 0x01
	MessageExpiry          PropertyID = 0x02
	ContentType            PropertyID = 0x03
	ResponseTopic          PropertyID = 0x08
	CorrelationData        PropertyID = 0x09
	SubscriptionID         PropertyID = 0x0B
	SessionExpiry          PropertyID = 0x11
	AssignedClientID       PropertyID = 0x12
	ServerKeepAlive        PropertyID = 0x13
	AuthenticationMethod   PropertyID = 0x15
	AuthenticationData     PropertyID = 0x16
	RequestProblemInfo     PropertyID = 0x17
	WillDelay              PropertyID = 0x18
	RequestResponseInfo    PropertyID = 0x19
	ResponseInfo           PropertyID = 0x1A
	ServerReference        PropertyID = 0x1C
	ReasonString           PropertyID = 0x1F
	ReceiveMaximum         PropertyID = 0x21
	TopicAliasMaximum      PropertyID = 0x22
	TopicAlias             PropertyID = 0x23
	MaximumQoS             PropertyID = 0x24
	RetainAvailable        PropertyID = 0x25
	UserProperty           PropertyID = 0x26
	MaximumPacketSize      PropertyID = 0x27
	WildcardsAvailable     PropertyID = 0x28
	SubscriptionIDsAllowed PropertyID = 0x29
	SharedAvailable        PropertyID = 0x2A
)

// encoding is how the value of a property is written.
type encoding uint8

const (
	asFlag encoding = iota + 1 // one byte, 0 or 1
	asUint16
	asUint32
	asVarint
	asString
	asBinary
	asPair
)

// inWill stands for the will of a CONNECT where a Type says what holds a list of properties.
const inWill Type = 0

const (
	messages = 1<<Publish | 1<<inWill
	logins   = 1<<Connect | 1<<Auth
	outcomes = 1<<Puback | 1<<Pubrec | 1<<Pubrel | 1<<Pubcomp | 1<<Disconnect | 1<<Auth
)

// propertyRules describes each property. An ID that MQTT does not define has a zero entry.
var propertyRules = [256]struct {
	encoding   encoding
	nonZero    bool
	fromClient typeSet // where a client may send it
}{
	PayloadFormat:          {asFlag, false, messages},
	MessageExpiry:          {asUint32, false, messages},
	ContentType:            {asString, false, messages},
	ResponseTopic:          {asString, false, messages},
	CorrelationData:        {asBinary, false, messages},
	SubscriptionID:         {asVarint, true, 1 << Subscribe},
	SessionExpiry:          {asUint32, false, 1<<Connect | 1<<Disconnect},
	AssignedClientID:       {encoding: asString},
	ServerKeepAlive:        {encoding: asUint16},
	AuthenticationMethod:   {asString, false, logins},
	AuthenticationData:     {asBinary, false, logins},
	RequestProblemInfo:     {asFlag, false, 1 << Connect},
	WillDelay:              {asUint32, false, 1 << inWill},
	RequestResponseInfo:    {asFlag, false, 1 << Connect},
	ResponseInfo:           {encoding: asString},
	ServerReference:        {asString, false, 1 << Disconnect},
	ReasonString:           {asString, false, outcomes},
	ReceiveMaximum:         {asUint16, true, 1 << Connect},
	TopicAliasMaximum:      {asUint16, false, 1 << Connect},
	TopicAlias:             {asUint16, true, 1 << Publish},
	MaximumQoS:             {encoding: asFlag},
	RetainAvailable:        {encoding: asFlag},
	UserProperty:           {asPair, false, messages | logins | outcomes | 1<<Subscribe | 1<<Unsubscribe},
	MaximumPacketSize:      {asUint32, true, 1 << Connect},
	WildcardsAvailable:     {encoding: asFlag},
	SubscriptionIDsAllowed: {encoding: asFlag},
	SharedAvailable:        {encoding: asFlag},
}

// Properties is a list of properties as it is on the wire, without the length in front.
type Properties []byte

// Property is one entry of a list. Its ID determines which other fields it uses.
type Property struct {
	ID PropertyID
	// Int is the value of a number or a flag.
	Int uint32
	// Name is the name of a user property.
	Name []byte
	// Value is a string, binary data, or the value of a user property.
	Value []byte
}

// All yields the properties in order. It stops at one that it cannot read, which a list from Next
// never has.
func (ps Properties) All() iter.Seq[Property] {
	return func(yield func(Property) bool) {
		for r := (reader{rest: ps}); len(r.rest) > 0; {
			if p := r.property(); r.err != nil || !yield(p) {
				return
			}
		}
	}
}

// Int returns the value of the first number or flag with this ID.
func (ps Properties) Int(id PropertyID) (value uint32, ok bool) {
	p, ok := ps.find(id)
	return p.Int, ok
}

// Bytes returns the value of the first string or binary data with this ID.
func (ps Properties) Bytes(id PropertyID) (value []byte, ok bool) {
	p, ok := ps.find(id)
	return p.Value, ok
}

func (ps Properties) find(id PropertyID) (Property, bool) {
	for p := range ps.All() {
		if p.ID == id {
			return p, true
		}
	}
	return Property{}, false
}

// AppendInt adds a number or a flag. The value must fit the property.
func (ps Properties) AppendInt(id PropertyID, value uint32) Properties {
	ps = append(ps, byte(id))
	switch propertyRules[id].encoding {
	case asUint16:
		return binary.BigEndian.AppendUint16(ps, uint16(value))
	case asUint32:
		return binary.BigEndian.AppendUint32(ps, value)
	case asVarint:
		return binary.AppendUvarint(ps, uint64(value))
	default:
		return append(ps, byte(value))
	}
}

// AppendBytes adds a string, which must pass ValidString, or binary data of at most MaxString bytes.
func (ps Properties) AppendBytes(id PropertyID, value []byte) Properties {
	return appendString(append(ps, byte(id)), value)
}

// AppendString is AppendBytes for a Go string.
func (ps Properties) AppendString(id PropertyID, value string) Properties {
	return appendString(append(ps, byte(id)), value)
}

// AppendUser adds a user property. Both parts must pass ValidString.
func (ps Properties) AppendUser(name, value []byte) Properties {
	return appendString(appendString(append(ps, byte(UserProperty)), name), value)
}

// property reads one property. It checks the encoding, but not the value.
func (r *reader) property() Property {
	p := Property{ID: PropertyID(r.byte())}
	switch propertyRules[p.ID].encoding {
	case asFlag:
		p.Int = uint32(r.byte())
	case asUint16:
		p.Int = uint32(r.uint16())
	case asUint32:
		p.Int = uint32(r.uint16())<<16 | uint32(r.uint16())
	case asVarint:
		p.Int = uint32(r.varint())
	case asPair:
		p.Name, p.Value = r.binary(), r.binary()
	case asString, asBinary:
		p.Value = r.binary()
	default:
		r.fail(errorf(MalformedPacket, "MQTT has no property 0x%02X", uint8(p.ID)))
	}
	return p
}

// properties reads and checks the list of a packet of type in, or of a will.
func (r *reader) properties(in Type) Properties {
	list := r.take(r.varint())
	var seen uint64
	for each := (reader{rest: list}); len(each.rest) > 0 && r.err == nil; {
		p := each.property()
		if each.err == nil {
			each.err = checkProperty(p, in, seen>>p.ID&1 != 0)
		}
		r.fail(each.err)
		seen |= 1 << p.ID
	}
	if seen>>AuthenticationData&1 > seen>>AuthenticationMethod&1 {
		r.fail(&Error{ProtocolError, "the packet has authentication data but no authentication method"})
	}
	return list
}

func checkProperty(p Property, in Type, repeated bool) *Error {
	rule, id := propertyRules[p.ID], uint8(p.ID)
	switch {
	case p.ID == SubscriptionID && in == Publish:
		return &Error{ProtocolError, "a client's PUBLISH must not have a subscription identifier"}
	case !in.in(rule.fromClient):
		return errorf(MalformedPacket, "property 0x%02X does not belong in this packet", id)
	case repeated && p.ID != UserProperty:
		return errorf(ProtocolError, "property 0x%02X appears twice", id)
	case p.ID == TopicAlias && p.Int == 0:
		return &Error{TopicAliasInvalid, "the topic alias is 0"}
	case rule.nonZero && p.Int == 0, rule.encoding == asFlag && p.Int > 1:
		return errorf(ProtocolError, "property 0x%02X must not be %d", id, p.Int)
	case rule.encoding != asBinary && !(mqttspec.ValidString(p.Name) && mqttspec.ValidString(p.Value)):
		return errString
	case p.ID == ResponseTopic && (len(p.Value) == 0 || hasWildcard(p.Value)):
		return &Error{ProtocolError, "the response topic is empty or contains + or #"}
	}
	return nil
}
