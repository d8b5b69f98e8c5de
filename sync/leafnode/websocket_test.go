package leafnode

import (
	"bytes"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/nats/websocket"
)

func TestWebSocketLimitsAndStatus(t *testing.T) {
	const limit = 100 // until the login
	compressed := func(text string) []byte { return websocket.AppendCompressed(nil, []byte(text)) }
	pings := compressed(string(bytes.Repeat([]byte("PING\r\n"), limit)))
	for name, c := range map[string]struct {
		frames [][]byte
		want   websocket.Status
	}{
		"unknown opcode":   {[][]byte{{0x83, 0}}, websocket.StatusProtocolError},
		"large too early":  {[][]byte{{0x42, limit + 1}}, websocket.StatusTooBig},
		"no login":         {nil, websocket.StatusPolicyViolation},
		"large afterwards": {[][]byte{compressed("CONNECT {}\r\n"), pings, compressed("LMSG a 99999999\r\nxxxxx"), {0x83, 0}}, websocket.StatusTooBig},
		"pings afterwards": {[][]byte{compressed("CONNECT {}\r\n"), pings, {0x83, 0}}, websocket.StatusProtocolError},
	} {
		synctest.Test(t, func(t *testing.T) {
			hub := newHub(t)
			ours, theirs := net.Pipe()
			conn := websocket.Server(theirs, &websocket.Handshake{Compression: true, Unmasked: true})
			conn.LimitCompressed(limit)
			go hub.Serve(conn, Via{WebSocket: true})
			go func() {
				for _, frame := range c.frames {
					_, _ = ours.Write(frame)
					time.Sleep(time.Millisecond)
				}
			}()
			all, err := io.ReadAll(ours)
			must(t, err)
			d := websocket.Decoder{Compression: true, Unmasked: true, MaxCompressed: 1 << 20}
			for d.Feed(all); err == nil && d.Buffered(); {
				_, err = d.Read(make([]byte, 4096))
			}
			if d.CloseStatus() != c.want {
				t.Errorf("%s: closed with %d (%v), want %d", name, d.CloseStatus(), err, c.want)
			}
		})
	}
}
