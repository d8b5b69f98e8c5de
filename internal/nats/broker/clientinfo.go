package broker

import "time"

// Start returns when the client connected.
func (c *ClientInfo) Start() time.Time {
	if c.c == nil {
		return c.start
	}
	return c.c.start
}

// RTT returns the round-trip time of the last PING. Until the first PONG arrives, it returns the
// time that the client took to send CONNECT. Before CONNECT it returns 0.
func (c *ClientInfo) RTT() time.Duration {
	if c.c == nil {
		return c.rtt
	}
	return time.Duration(c.c.rtt.Load())
}

// Type returns "nats", "websocket" or "mqtt", as monitoring documents and events name the client.
func (c *ClientInfo) Type() string {
	return clientType(c.MQTTVersion != "" || c.c != nil && c.c.foreign.Load() != nil, c.WebSocket)
}

// Type is [ClientInfo.Type] for a client that is logging in.
func (l *Login) Type() string {
	return clientType(l.ConnType == ConnMQTT || l.ConnType == ConnMQTTWS, l.ConnType == ConnWebSocket)
}

func clientType(mqtt, webSocket bool) string {
	switch {
	case mqtt:
		return "mqtt"
	case webSocket:
		return "websocket"
	}
	return "nats"
}

// RemoteClient describes a client of another node.
func RemoteClient(c ClientInfo, start time.Time, rtt time.Duration) *ClientInfo {
	c.c, c.start, c.rtt = nil, start, rtt
	return &c
}
