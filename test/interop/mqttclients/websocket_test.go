package mqttclients

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"testing"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

// webSocketRules checks the standard's statements on WebSocket, which have the same numbers in MQTT
// 3.1.1 and 5.
func webSocketRules(t *testing.T, e *edge, v packet.Version) {
	conn, err := net.Dial("tcp", "127.0.0.1:"+e.wsPort)
	check(t, err)
	defer conn.Close()
	check(t, conn.SetDeadline(time.Now().Add(patience)))
	fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: edge\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"+
		"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: chat, mqtt\r\n\r\n")
	r := bufio.NewReader(conn)
	response, err := http.ReadResponse(r, nil)
	check(t, err)
	equal(t, "the subprotocol [MQTT-6.0.0-4]", response.Header.Get("Sec-WebSocket-Protocol"), "mqtt")

	// All frames here are shorter than 126 bytes. The client's mask is zero.
	const text, binary, closing = 0x81, 0x82, 0x88
	send := func(kind byte, data []byte) {
		_, err := conn.Write(append([]byte{kind, 0x80 | byte(len(data)), 0, 0, 0, 0}, data...))
		check(t, err)
	}
	receive := func() (kind byte, data []byte) {
		head := make([]byte, 2)
		_, err := io.ReadFull(r, head)
		check(t, err)
		data = make([]byte, head[1])
		_, err = io.ReadFull(r, data)
		check(t, err)
		return head[0], data
	}
	ping, pong := mqtttest.Raw(0xC0), mqtttest.Raw(0xD0)

	// [MQTT-6.0.0-2]: frames need not end where packets do.
	input := slices.Concat(mqtttest.Connect{}.Encode(v), ping, ping)
	for _, part := range [][]byte{input[:1], input[1:5], input[5 : len(input)-1], input[len(input)-1:]} {
		send(binary, part)
	}
	for output := ""; len(output) < 4 || output[len(output)-4:] != string(pong)+string(pong); {
		kind, data := receive()
		equal(t, "the kind of frame [MQTT-6.0.0-1]", kind, binary)
		output += string(data)
	}

	// [MQTT-6.0.0-1]: any other data frame ends the connection.
	send(text, ping)
	for kind, data := receive(); kind != closing; kind, data = receive() {
		equal(t, "the packet before the close", packet.Type(data[0]>>4), packet.Disconnect)
	}
}
