package mqttclients

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"

	paho5packets "github.com/eclipse/paho.golang/packets"
	paho3packets "github.com/eclipse/paho.mqtt.golang/packets"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/mqttspec"
)

// content is a packet in a form that belongs to no codec. In a CONNECT, the fields of a message
// describe the will.
type content struct {
	Type           packet.Type
	ID             uint16
	Reason, QoS    byte
	Dup, Retain    bool
	Topic, Payload string
	// Properties and WillProperties are ordered by ID. User properties keep their order.
	Properties, WillProperties []property

	Filters          []string
	Options, Results string // one byte for each filter

	Version                      byte
	Clean, SessionPresent        bool
	KeepAlive                    uint16
	ClientID, Username, Password string
}

type property struct {
	ID          packet.PropertyID
	Int         uint32
	Name, Value string
}

// readByUs reads the first packet in raw as the server does. n is 0 if there is no valid one.
func readByUs(raw []byte, v packet.Version) (c content, n int, err error) {
	known := v
	if packet.Type(raw[0]>>4) == packet.Connect {
		known = 0
	}
	var p packet.Packet
	if n, _, err = packet.Next(raw, known, mqttspec.MaxSize, &p); n == 0 {
		return c, 0, err
	}
	c = content{Type: p.Type, ID: p.ID, Reason: byte(p.Reason), Properties: propertiesOfOurs(p.Properties)}
	switch p.Type {
	case packet.Publish:
		c.Topic, c.Payload, c.QoS, c.Dup, c.Retain = string(p.Topic), string(p.Payload), p.QoS, p.Dup, p.Retain
	case packet.Subscribe, packet.Unsubscribe:
		for filter, options := range p.Filters() {
			if c.Filters = append(c.Filters, string(filter)); p.Type == packet.Subscribe {
				c.Options += string([]byte{byte(options)})
			}
		}
	case packet.Connect:
		f := p.Connect
		c.Version, c.Clean, c.KeepAlive = byte(f.Version), f.CleanStart, f.KeepAlive
		c.ClientID, c.Username, c.Password = string(f.ClientID), string(f.Username), string(f.Password)
		if w := f.Will; w != nil {
			c.Topic, c.Payload, c.QoS, c.Retain, c.WillProperties = string(w.Topic), string(w.Payload), w.QoS, w.Retain, propertiesOfOurs(w.Properties)
		}
	}
	return c, n, nil
}

// readByPaho reads a packet that fills raw.
func readByPaho(raw []byte, v packet.Version) (c content, err error) {
	r := bytes.NewReader(raw)
	if level, _, _ := readByUs(raw, v); cmp.Or(packet.Version(level.Version), v) == packet.V5 { // a CONNECT names its own version
		p, err := paho5packets.ReadPacket(r)
		if err != nil {
			return c, err
		}
		c = ofPaho5(p)
	} else {
		p, err := paho3packets.ReadPacket(r)
		if err != nil {
			return c, err
		}
		c = ofPaho3(p)
	}
	if r.Len() > 0 {
		err = fmt.Errorf("%d bytes follow the packet", r.Len())
	}
	return c, err
}

// field returns a field of one of Paho's structs. The result is not valid if there is none.
func field(pointer any, name string) reflect.Value {
	return reflect.ValueOf(pointer).Elem().FieldByName(name)
}

func ofPaho3(whole paho3packets.ControlPacket) content {
	c := content{Type: packet.Type(field(whole, "MessageType").Uint()), ID: whole.Details().MessageID}
	switch p := whole.(type) {
	case *paho3packets.ConnectPacket:
		c.Version, c.Clean, c.KeepAlive = p.ProtocolVersion, p.CleanSession, p.Keepalive
		c.ClientID, c.Username, c.Password = p.ClientIdentifier, p.Username, string(p.Password)
		if p.WillFlag {
			c.Topic, c.Payload, c.QoS, c.Retain = p.WillTopic, string(p.WillMessage), p.WillQos, p.WillRetain
		}
	case *paho3packets.ConnackPacket:
		c.Reason, c.SessionPresent = p.ReturnCode, p.SessionPresent
	case *paho3packets.PublishPacket:
		c.Topic, c.Payload, c.QoS, c.Dup, c.Retain = p.TopicName, string(p.Payload), p.Qos, p.Dup, p.Retain
	case *paho3packets.SubscribePacket:
		c.ID, c.Filters, c.Options = p.MessageID, p.Topics, string(p.Qoss)
	case *paho3packets.SubackPacket:
		c.Results = string(p.ReturnCodes)
	case *paho3packets.UnsubscribePacket:
		c.ID, c.Filters = p.MessageID, p.Topics
	}
	return c
}

func ofPaho5(whole *paho5packets.ControlPacket) content {
	c := content{Type: packet.Type(whole.Type), ID: whole.PacketID()}
	if f := field(whole.Content, "ReasonCode"); f.IsValid() {
		c.Reason = byte(f.Uint())
	}
	if f := field(whole.Content, "Reasons"); f.IsValid() {
		c.Results = string(f.Bytes())
	}
	if f := field(whole.Content, "Properties"); f.IsValid() {
		c.Properties = propertiesOfPaho(f.Interface().(*paho5packets.Properties))
	}
	switch p := whole.Content.(type) {
	case *paho5packets.Connect:
		c.Version, c.Clean, c.KeepAlive = p.ProtocolVersion, p.CleanStart, p.KeepAlive
		c.ClientID, c.Username, c.Password = p.ClientID, p.Username, string(p.Password)
		if p.WillFlag {
			c.Topic, c.Payload, c.QoS, c.Retain, c.WillProperties = p.WillTopic, string(p.WillMessage), p.WillQOS, p.WillRetain, propertiesOfPaho(p.WillProperties)
		}
	case *paho5packets.Connack:
		c.SessionPresent = p.SessionPresent
	case *paho5packets.Publish:
		c.Topic, c.Payload, c.QoS, c.Dup, c.Retain = p.Topic, string(p.Payload), p.QoS, p.Duplicate, p.Retain
	case *paho5packets.Subscribe:
		for _, s := range p.Subscriptions {
			c.Filters, c.Options = append(c.Filters, s.Topic), c.Options+string([]byte{s.Pack()})
		}
	case *paho5packets.Unsubscribe:
		c.Filters = p.Topics
	}
	return c
}

// pahoNames names the field of each property in Paho's struct.
var pahoNames = map[packet.PropertyID]string{
	packet.PayloadFormat: "PayloadFormat", packet.MessageExpiry: "MessageExpiry", packet.ContentType: "ContentType",
	packet.ResponseTopic: "ResponseTopic", packet.CorrelationData: "CorrelationData", packet.SubscriptionID: "SubscriptionIdentifier",
	packet.SessionExpiry: "SessionExpiryInterval", packet.AssignedClientID: "AssignedClientID", packet.ServerKeepAlive: "ServerKeepAlive",
	packet.AuthenticationMethod: "AuthMethod", packet.AuthenticationData: "AuthData", packet.RequestProblemInfo: "RequestProblemInfo",
	packet.WillDelay: "WillDelayInterval", packet.RequestResponseInfo: "RequestResponseInfo", packet.ResponseInfo: "ResponseInfo",
	packet.ServerReference: "ServerReference", packet.ReasonString: "ReasonString", packet.ReceiveMaximum: "ReceiveMaximum",
	packet.TopicAliasMaximum: "TopicAliasMaximum", packet.TopicAlias: "TopicAlias", packet.MaximumQoS: "MaximumQOS",
	packet.RetainAvailable: "RetainAvailable", packet.UserProperty: "User", packet.MaximumPacketSize: "MaximumPacketSize",
	packet.WildcardsAvailable: "WildcardSubAvailable", packet.SubscriptionIDsAllowed: "SubIDAvailable", packet.SharedAvailable: "SharedSubAvailable",
}

var propertyIDs = slices.Sorted(maps.Keys(pahoNames))

func pahoField(props *paho5packets.Properties, id packet.PropertyID) reflect.Value {
	return field(props, pahoNames[id])
}

func propertiesOfPaho(props *paho5packets.Properties) (list []property) {
	for _, id := range propertyIDs {
		switch f := pahoField(props, id); {
		case id == packet.UserProperty:
			for _, u := range props.User {
				list = append(list, property{ID: id, Name: u.Key, Value: u.Value})
			}
		case f.Kind() != reflect.Pointer:
			if f.Len() > 0 {
				list = append(list, property{ID: id, Value: f.Convert(reflect.TypeFor[string]()).String()})
			}
		case !f.IsNil():
			list = append(list, property{ID: id, Int: uint32(f.Elem().Convert(reflect.TypeFor[uint32]()).Uint())})
		}
	}
	return list
}

// propertiesOfOurs omits empty strings, which Paho cannot tell from absent ones.
func propertiesOfOurs(props packet.Properties) (list []property) {
	for p := range props.All() {
		if p.ID == packet.UserProperty || len(p.Value) > 0 || pahoField(&paho5packets.Properties{}, p.ID).Kind() == reflect.Pointer {
			list = append(list, property{p.ID, p.Int, string(p.Name), string(p.Value)})
		}
	}
	slices.SortStableFunc(list, func(a, b property) int { return cmp.Compare(a.ID, b.ID) })
	return list
}
