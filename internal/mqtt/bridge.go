package mqtt

import (
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/topic"
)

// This file serves the bridges of mosquitto, and the server's own.

// RemoteFilterPrefix begins a stored subscription by which one of the server's own bridges remembers a filter that it
// has at the other broker. Such a subscription matches nothing, and needs no permission.
const RemoteFilterPrefix = "$SYS/broker/bridge/in/"

func (c *conn) isRemoteFilter(text string) bool {
	return c.client.Attached() && strings.HasPrefix(text, RemoteFilterPrefix)
}

// MessageID returns the user property Nats-Msg-Id, or nil if it is missing or empty.
func MessageID(props packet.Properties) []byte {
	for p := range props.All() {
		if p.ID == packet.UserProperty && string(p.Name) == "Nats-Msg-Id" && len(p.Value) > 0 {
			return p.Value
		}
	}
	return nil
}

// checkBridgeID keeps other clients from the sessions of the server's own bridges.
func (c *conn) checkBridgeID() error {
	if mqttsession.IsBridge(c.id) && !c.client.Attached() {
		return breach(packet.ClientIDInvalid, "client IDs that begin with %s belong to the server's bridges", mqttsession.BridgePrefix)
	}
	return nil
}

// bridgeStates matches the subjects on which bridges retain 1 when they connect, and 0 by their will.
// Clients may publish nowhere else below $SYS.
const bridgeStates = "$SYS.broker.connection.*.state"

func isBridgeState(subj []byte) bool { return subject.Matches(bridgeStates, subj) }

// bridgeOptions adds the options that an MQTT 3 bridge needs and cannot ask for. Without No Local it
// would get its own messages back.
func (c *conn) bridgeOptions(filter []byte, options packet.Options) packet.Options {
	if !c.bridge || c.version == packet.V5 {
		return options
	}
	if f, _ := topic.ParseFilter(filter); f.Share == "" { // the caller has checked the filter
		options |= optionNoLocal
	}
	return options | optionRetainAsPublished
}

// bridgeStatus returns the retained states of the account's bridges. It may block.
func (c *conn) bridgeStatus() (values []statusValue) {
	const most = 10_000
	store := c.srv.retained.Load()
	if store == nil {
		return nil
	}
	page, _ := (*store).ReadRetained(c.acc.Name(), mqttsession.RetainedQuery{Subjects: []string{bridgeStates}, Max: most}) // the next update tries again
	for _, m := range page.Messages {
		if !c.isEdgeState(m.Subject) {
			values = append(values, statusValue{m.Subject, string(m.Data)})
		}
	}
	return values
}
