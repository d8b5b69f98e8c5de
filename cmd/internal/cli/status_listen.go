package cli

import (
	"petiole/node"
	"petiole/node/ops/admin"
)

// withBoundURLs returns a copy of a status whose URLs have the addresses that the listeners are
// bound to. A port that is open to the network must not look like one on loopback.
func withBoundURLs(original *admin.Status) *admin.Status {
	st := *original
	st.ClientURL, st.HTTPURL = node.BoundURL(st.ClientURL, st.Listen["clients"]), node.BoundURL(st.HTTPURL, st.Listen["http"])
	if st.WebSocket != nil {
		st.WebSocket = new(*st.WebSocket)
		st.WebSocket.URL = node.BoundURL(st.WebSocket.URL, st.Listen["websocket"])
	}
	if st.MQTT != nil {
		st.MQTT = new(*st.MQTT)
		st.MQTT.URL = node.BoundURL(st.MQTT.URL, st.Listen["mqtt"])
	}
	if st.LeafNodes != nil {
		st.LeafNodes = new(*st.LeafNodes)
		st.LeafNodes.URL = node.BoundURL(st.LeafNodes.URL, st.Listen["leafnodes"])
	}
	return &st
}
