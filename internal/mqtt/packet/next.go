package packet

import "bytes"

// Next reads the first packet of buf into p, and returns its size n.
//
// If buf holds only a part of the packet, n is 0 and need is the length that buf must have before
// another call is useful. need never exceeds maxSize, which limits the whole packet and must be at
// least 5. Next refuses a wrong type or size as soon as it has the fixed header.
//
// v is the version from the connection's CONNECT. While it is zero, Next accepts only CONNECT.
// An error is always an [*Error].
func Next(buf []byte, v Version, maxSize int, p *Packet) (n, need int, err error) {
	if len(buf) == 0 {
		return 0, 2, nil
	}
	*p = Packet{Type: Type(buf[0] >> 4)}
	flags := buf[0] & 0x0F
	if p.Type != Publish || v == 0 {
		if err := checkFirstByte(p.Type, flags, v); err != nil {
			return 0, 0, err
		}
	}
	length, width, bad := varint(buf[1:], v == V5)
	if bad != nil {
		return 0, 0, bad
	}
	if width == 0 {
		return 0, len(buf) + 1, nil
	}
	size := 1 + width + length
	if size > maxSize {
		return 0, 0, errorf(PacketTooLarge, "a %v of %d bytes exceeds the limit of %d", p.Type, size, maxSize)
	}
	if size > len(buf) {
		return 0, size, nil
	}

	r := reader{rest: buf[1+width : size]}
	switch p.Type {
	case Publish:
		r.publish(p, flags, v)
	case Puback, Pubrec, Pubrel, Pubcomp:
		p.ID = r.packetID()
		r.outcome(p, v)
	case Subscribe, Unsubscribe:
		r.filters(p, v)
	case Disconnect, Auth:
		r.outcome(p, v)
	case Connect:
		r.connect(p)
	}
	if len(r.rest) > 0 {
		r.fail(errorf(MalformedPacket, "the %v has %d bytes after its last field", p.Type, len(r.rest)))
	}
	if r.err != nil {
		return 0, 0, r.err
	}
	return size, 0, nil
}

// checkFirstByte checks that the client may send this type, and that its flags are the fixed ones.
func checkFirstByte(t Type, flags byte, v Version) *Error {
	var want byte
	if t.in(1<<Pubrel | 1<<Subscribe | 1<<Unsubscribe) {
		want = 2
	}
	switch {
	case v == 0 && t != Connect:
		return &Error{ProtocolError, "the first packet is not an MQTT CONNECT; check the client's protocol, port and TLS setting"}
	case v != 0 && t == Connect:
		return &Error{ProtocolError, "the client sent a second CONNECT"}
	case t == 0, t == Auth && v != V5:
		return errorf(MalformedPacket, "MQTT %v has no packet of type %d", v, uint8(t))
	case t.in(1<<Connack | 1<<Suback | 1<<Unsuback | 1<<Pingresp):
		return errorf(ProtocolError, "only a server may send %v", t)
	case flags != want && v != V31: // MQTT 3.1 does not fix the flags, and sets DUP in repeats.
		return errorf(MalformedPacket, "the flags of %v must be %d, not %d", t, want, flags)
	}
	return nil
}

func (r *reader) publish(p *Packet, flags byte, v Version) {
	p.Dup = flags&8 != 0
	p.QoS = flags >> 1 & 3
	p.Retain = flags&1 != 0
	if p.QoS == 3 {
		r.fail(&Error{MalformedPacket, "the PUBLISH has QoS 3"})
	}
	if p.Dup && p.QoS == 0 && v != V31 {
		r.fail(&Error{MalformedPacket, "a PUBLISH at QoS 0 has the DUP flag"})
	}
	p.Topic = r.topicName()
	if p.QoS > 0 {
		p.ID = r.packetID()
	}
	if v == V5 {
		p.Properties = r.properties(Publish)
	}
	if len(p.Topic) == 0 {
		if _, ok := p.Properties.Int(TopicAlias); !ok {
			r.fail(&Error{ProtocolError, "the PUBLISH has no topic"})
		}
	}
	p.Payload = r.take(len(r.rest))
}

// outcome reads the reason code and the properties that end a packet of MQTT 5. Both are optional.
func (r *reader) outcome(p *Packet, v Version) {
	if v != V5 || len(r.rest) == 0 {
		return
	}
	p.Reason = Reason(r.byte())
	if !p.Reason.ValidIn(p.Type) {
		r.fail(errorf(ProtocolError, "%v has no reason code %v", p.Type, p.Reason))
	}
	if len(r.rest) > 0 {
		p.Properties = r.properties(p.Type)
	}
}

// filters reads a SUBSCRIBE or an UNSUBSCRIBE.
func (r *reader) filters(p *Packet, v Version) {
	p.ID = r.packetID()
	if v == V5 {
		p.Properties = r.properties(p.Type)
	}
	p.Payload = r.rest
	if len(p.Payload) == 0 {
		r.fail(errorf(ProtocolError, "the %v has no topic filter", p.Type))
	}
	for len(r.rest) > 0 {
		filter := r.string()
		if p.Type == Subscribe {
			r.fail(checkOptions(Options(r.byte()), filter, v))
		}
	}
}

func checkOptions(o Options, filter []byte, v Version) *Error {
	switch {
	case o > 0x3F, o > 3 && v != V5:
		return &Error{MalformedPacket, "a reserved bit is set in the options of a subscription"}
	case o.QoS() == 3:
		return &Error{ProtocolError, "a subscription asks for QoS 3"}
	case o>>4 == 3:
		return &Error{ProtocolError, "a subscription has Retain Handling 3"}
	case o.NoLocal() && bytes.HasPrefix(filter, []byte("$share/")):
		return &Error{ProtocolError, "a shared subscription must not set No Local"}
	}
	return nil
}

// The flags of CONNECT.
const (
	connectReserved   = 0x01
	connectCleanStart = 0x02
	connectWill       = 0x04
	connectWillQoS    = 0x18
	connectWillRetain = 0x20
	connectPassword   = 0x40
	connectUsername   = 0x80
)

func (r *reader) connect(p *Packet) {
	v, bridge := r.version()
	if r.err != nil {
		return
	}
	flags := r.byte()
	c := &ConnectFields{Version: v, Bridge: bridge, CleanStart: flags&connectCleanStart != 0, KeepAlive: r.uint16()}
	p.Connect = c
	r.fail(checkConnectFlags(flags, v))
	if v == V5 {
		p.Properties = r.properties(Connect)
	}
	c.ClientID = r.string()
	if flags&connectWill != 0 {
		c.Will = r.will(flags, v)
	}
	// MQTT 3.1 lets the packet end before a name or password that its flags announce.
	if flags&connectUsername != 0 && (v != V31 || len(r.rest) > 0) {
		c.Username = r.string()
	}
	if flags&connectPassword != 0 && (v != V31 || len(r.rest) > 0) {
		c.Password = r.binary()
	}
	needsID := v == V31 || (v == V311 && !c.CleanStart)
	if len(r.rest) == 0 && len(c.ClientID) == 0 && needsID {
		r.fail(&Error{ClientIDInvalid, "the client ID is empty; set one in the client"})
	}
}

// version reads the protocol's name and level.
func (r *reader) version() (v Version, bridge bool) {
	const bridgeBit = 0x80
	name, level := r.binary(), r.byte()
	v = Version(level &^ bridgeBit)
	switch old := string(name) == "MQIsdp"; {
	case !old && string(name) != "MQTT":
		r.fail(&Error{ProtocolError, "the CONNECT names a protocol other than MQTT"})
	case old && v != V31, !old && v != V311 && v != V5:
		r.fail(errorf(UnsupportedVersion, "protocol level %d is not supported; use MQTT 3.1, 3.1.1 or 5", level))
	}
	return v, level&bridgeBit != 0
}

func checkConnectFlags(flags byte, v Version) *Error {
	switch {
	case flags&connectWill != 0 && flags&connectWillQoS == connectWillQoS:
		return &Error{MalformedPacket, "the will has QoS 3"}
	case v == V31: // It has none of the following rules.
	case flags&connectReserved != 0:
		return &Error{MalformedPacket, "the reserved flag of CONNECT is set"}
	case flags&connectWill == 0 && flags&(connectWillQoS|connectWillRetain) != 0:
		return &Error{MalformedPacket, "the CONNECT has a will's QoS or RETAIN flag, but no will"}
	case v == V311 && flags&(connectUsername|connectPassword) == connectPassword:
		return &Error{MalformedPacket, "the CONNECT has a password but no user name, which MQTT 3.1.1 forbids"}
	}
	return nil
}

func (r *reader) will(flags byte, v Version) *Will {
	w := &Will{QoS: flags & connectWillQoS >> 3, Retain: flags&connectWillRetain != 0}
	if v == V5 {
		w.Properties = r.properties(inWill)
	}
	w.Topic = r.topicName()
	if len(w.Topic) == 0 {
		r.fail(&Error{TopicNameInvalid, "the will has no topic"})
	}
	w.Payload = r.binary()
	return w
}
