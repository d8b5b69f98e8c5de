package websocket

import (
	"bufio"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
)

// LeafPath ends the path of a request from a leaf node.
const LeafPath = "/leafnode"

// Offer holds what a client asks for. The server may decline each.
type Offer struct {
	Compression bool
	Unmasked    bool // the client need not mask its frames
}

// Client makes the client's handshake for u's host and path on conn. The caller sets the deadlines,
// and closes conn after an error. Errors quote no text of the server.
func Client(conn net.Conn, u *url.URL, offer Offer) (*Conn, error) {
	var nonce [16]byte
	_, _ = rand.Read(nonce[:]) // never fails
	key := base64.StdEncoding.EncodeToString(nonce[:])
	lines := []string{
		"GET " + u.RequestURI() + " HTTP/1.1", "Host: " + u.Host, "Upgrade: websocket", "Connection: Upgrade",
		"Sec-WebSocket-Key: " + key, "Sec-WebSocket-Version: 13",
	}
	if offer.Compression {
		lines = append(lines, compressionHeader)
	}
	if offer.Unmasked {
		lines = append(lines, "Nats-No-Masking: true")
	}
	if _, err := io.WriteString(conn, strings.Join(lines, "\r\n")+"\r\n\r\n"); err != nil {
		return nil, err
	}
	in := &requestReader{conn: conn}
	buffered := bufio.NewReader(in)
	resp, err := http.ReadResponse(buffered, nil) //nolint:bodyclose // the caller closes conn
	switch {
	case err != nil && in.err != nil:
		return nil, fmt.Errorf("no answer to the WebSocket handshake: %w", in.err)
	case err != nil:
		return nil, errors.New("the server does not speak WebSocket on this port; name the port of its `websocket` block")
	case resp.StatusCode != http.StatusSwitchingProtocols:
		return nil, fmt.Errorf("the server refuses the WebSocket handshake with status %d; check the URL's path, and whether it must begin with wss://", resp.StatusCode)
	case resp.Header.Get("Sec-Websocket-Accept") != acceptKey(key):
		return nil, errors.New("the server's answer to the WebSocket handshake has a wrong key; check the proxies between the two")
	}
	extensions := strings.ToLower(strings.Join(resp.Header.Values("Sec-Websocket-Extensions"), ","))
	compress := strings.Contains(extensions, "permessage-deflate")
	if extensions != "" && (!offer.Compression || !compress || !strings.Contains(extensions, "server_no_context_takeover")) {
		return nil, errors.New("the server has chosen a WebSocket extension that was not offered; check the proxies between the two")
	}
	unmasked := offer.Unmasked && resp.Header.Get("Nats-No-Masking") == "true"
	c := newConn(conn, compress, true, !unmasked)
	early, _ := buffered.Peek(buffered.Buffered()) // cannot fail
	c.in.Feed(early)
	return c, nil
}
