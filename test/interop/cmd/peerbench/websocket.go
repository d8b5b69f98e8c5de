package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"

	"petiole/test/faults/rig"
)

// webSocketBenches returns the cases whose raw clients connect over WebSocket.
func webSocketBenches() []benchCase {
	return []benchCase{
		{name: "ws-1x1", ws: true, run: benchRaw(shape{pubs: 1, subs: 1, size: 128})},
		{name: "ws-1x10", ws: true, run: benchRaw(shape{pubs: 1, subs: 10, size: 128})},
	}
}

// withWebSocket chooses the port for WebSocket, and returns the server's configuration with it.
// more is added to its `websocket` block.
func (e *env) withWebSocket(conf, more string) (string, error) {
	port, err := rig.FreePort()
	e.wsAddr = rig.Addr(port)
	return fmt.Sprintf("%s\nwebsocket { listen: %q, no_tls: true\n%s\n}\n", conf, e.wsAddr, more), err
}

// wsConn carries a raw client's bytes in WebSocket frames. Its mask is zero, which spares the client
// the work of masking but not the server that of unmasking.
type wsConn struct {
	net.Conn
	in   *bufio.Reader
	left int // unread bytes of the current frame
}

// upgrade completes the WebSocket handshake on c.
func upgrade(c net.Conn) (net.Conn, error) {
	if _, err := io.WriteString(c, "GET / HTTP/1.1\r\nHost: bench\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"+
		"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n"); err != nil {
		return nil, err
	}
	ws := &wsConn{Conn: c, in: bufio.NewReaderSize(c, rawChunk)}
	response, err := http.ReadResponse(ws.in, nil)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusSwitchingProtocols {
		return nil, fmt.Errorf("WebSocket handshake: %s", response.Status)
	}
	return ws, response.Body.Close()
}

// Write sends p as one binary frame.
func (c *wsConn) Write(p []byte) (int, error) {
	head := []byte{0x82, 0x80 | byte(len(p))}
	switch {
	case len(p) > 0xffff:
		head = binary.BigEndian.AppendUint64(append(head[:1], 0xff), uint64(len(p)))
	case len(p) > 125:
		head = binary.BigEndian.AppendUint16(append(head[:1], 0xfe), uint16(len(p)))
	}
	if _, err := (&net.Buffers{append(head, 0, 0, 0, 0), p}).WriteTo(c.Conn); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Read returns data of the current frame. It can go on after a timeout.
func (c *wsConn) Read(p []byte) (int, error) {
	for c.left == 0 {
		if err := c.readHeader(); err != nil {
			return 0, err
		}
	}
	n, err := c.in.Read(p[:min(len(p), c.left)])
	c.left -= n
	return n, err
}

func (c *wsConn) readHeader() error {
	head, err := c.in.Peek(2)
	if err != nil {
		return err
	}
	if head[0]&0x08 != 0 { // neither server sends pings, so this is a close frame
		return io.EOF
	}
	size, length := 2, int(head[1])
	switch length {
	case 126:
		size, length = 4, 0
	case 127:
		size, length = 10, 0
	}
	if head, err = c.in.Peek(size); err != nil {
		return err
	}
	for _, b := range head[2:] {
		length = length<<8 | int(b)
	}
	c.left = length
	_, err = c.in.Discard(size)
	return err
}
