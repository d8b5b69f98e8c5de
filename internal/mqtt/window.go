package mqtt

import "petiole/internal/mqtt/packet"

// qos2Window limits the unfinished QoS 2 messages to an MQTT 3 client, which cannot state a limit.
// A mosquitto bridge keeps that many. It acknowledges the others, and drops them.
const qos2Window = 20

// window returns the most messages that may be in flight to the client.
func (c *conn) window() int { return min(c.outbox.window, c.srv.opts.Load().MaxAckPending) }

// inFlight is a flight of either kind of session.
type inFlight interface{ isQoS2() bool }

func (f flight) isQoS2() bool       { return f.awaits != packet.Puback }
func (f storedFlight) isQoS2() bool { return f.awaits != packet.Puback }

// takesQoS2 reports whether the client may get another QoS 2 message beside these flights.
func takesQoS2[F inFlight](c *conn, flights map[uint16]F) bool {
	if c.version == packet.V5 || len(flights) < qos2Window || !c.srv.opts.Load().limitsQoS2 {
		return true
	}
	unfinished := 0
	for _, f := range flights {
		if f.isQoS2() {
			unfinished++
		}
	}
	return unfinished < qos2Window
}
