package websocket

import (
	"bufio"
	"crypto/sha1" //nolint:gosec // RFC 6455 requires it, and it protects nothing
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Options control the handshake.
type Options struct {
	SameOrigin bool     // a page must come from the host, port and scheme that it connects to
	Origins    []Origin // if not empty, a page must come from one of these
	// OwnHost admits only pages of the listener's host, unless Origins names some. It suits a port that a page
	// could use without knowing a secret.
	OwnHost bool
	// Local says that the listener's host is this machine, whatever a request calls it. A foreign site can
	// make its own name resolve to loopback. Only a proxy may use another name.
	Local       bool
	Compression bool              // accept a client's offer to compress
	Headers     map[string]string // added to the response
	MQTT        bool              // MQTT is served
	Leaf        bool              // leaf nodes are served
	Plain       bool              // requests that ask for no upgrade are served
}

// Handshake is the result of a successful [Upgrade].
type Handshake struct {
	MQTT        bool // the client speaks MQTT, not NATS
	Leaf        bool // the client is a leaf node
	Compression bool
	Unmasked    bool // the client need not mask its frames; NATS clients may ask for that
	// ForwardedFor is the first address in X-Forwarded-For, or empty. Any client can set that header.
	ForwardedFor string
	Cookies      []*http.Cookie
	Page         Page
	// Plain is set for a request that asks for no upgrade. It has no answer yet, and its body is unread.
	Plain *http.Request
	Input *bufio.Reader // from which Plain was read
}

// RefusedError says why [Upgrade] has answered with an HTTP error.
type RefusedError struct {
	Code   int // the HTTP status
	Reason string
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("WebSocket handshake refused with status %d: %s", e.Code, e.Reason)
}

// The limits of a request's head.
const (
	maxRequest = 64 << 10 // bytes; it leaves room for cookies with large JWTs
	maxFields  = 500      // lines and cookies, each of which takes a hundred bytes or more once it is parsed
)

// Upgrade reads a client's HTTP request from conn and answers it. secure says whether conn uses TLS.
// The caller sets the deadlines, and closes conn after an error.
func Upgrade(conn io.ReadWriter, secure bool, o *Options) (*Handshake, error) {
	in := &requestReader{conn: conn}
	buffered := bufio.NewReader(in)
	req, err := http.ReadRequest(buffered)
	var refused *RefusedError
	switch {
	case err == nil && o.Plain && !asksForUpgrade(req):
		refused = o.checkPlain(pageOf(req, secure))
		if refused == nil {
			return &Handshake{Plain: req, Input: buffered, Cookies: req.Cookies(), ForwardedFor: forwardedFor(req)}, nil
		}
	case err == nil:
		refused = o.check(req, secure)
	case in.exceeded():
		reason := fmt.Sprintf("the request is too large; its head may have %d KiB, and %d lines and cookies", maxRequest>>10, maxFields)
		refused = &RefusedError{http.StatusRequestHeaderFieldsTooLarge, reason}
	case in.err != nil:
		return nil, in.err
	default: // err quotes the input, which may hold a password
		refused = &RefusedError{http.StatusBadRequest, "the client does not speak HTTP here; its URL must begin with ws://, or with wss:// if the listener has TLS"}
	}
	if refused == nil && buffered.Buffered() > 0 {
		refused = &RefusedError{http.StatusBadRequest, "the client sent data before the handshake was complete"}
	}
	if refused != nil {
		refused.send(conn, req)
		return nil, refused
	}
	h, response := o.accept(req)
	h.Page = pageOf(req, secure)
	_, err = io.WriteString(conn, response)
	return h, err
}

// send answers req, which may be nil.
func (e *RefusedError) send(conn io.Writer, req *http.Request) {
	body := e.Reason + "\n"
	response := http.Response{
		StatusCode: e.Code, ProtoMajor: 1, ProtoMinor: 1, Request: req, Close: true,
		ContentLength: int64(len(body)), Body: io.NopCloser(strings.NewReader(body)),
		Header: http.Header{
			"Content-Type":           {"text/plain; charset=utf-8"},
			"Date":                   {time.Now().UTC().Format(http.TimeFormat)},
			"Sec-Websocket-Version":  {"13"},
			"X-Content-Type-Options": {"nosniff"},
		},
	}
	out := bufio.NewWriter(conn)
	_ = response.Write(out) // the connection ends anyway
	_ = out.Flush()
}

// requestReader limits the head of a request, and remembers a failed read.
type requestReader struct {
	conn io.Reader
	err  error

	size, fields int
	inLine       bool // the present line has more than its end
	ended        bool // an empty line has ended the head; a body has a limit of its own
}

func (r *requestReader) exceeded() bool { return r.size > maxRequest || r.fields > maxFields }

func (r *requestReader) Read(p []byte) (n int, err error) {
	if !r.exceeded() {
		n, r.err = r.conn.Read(p)
		r.count(p[:n])
	}
	if r.exceeded() {
		return 0, errors.New("request too large")
	}
	return n, r.err
}

func (r *requestReader) count(input []byte) {
	for i := 0; i < len(input) && !r.ended; i++ {
		r.size++
		switch input[i] {
		case '\r':
		case '\n':
			r.fields++
			r.ended, r.inLine = !r.inLine, false
		case ';':
			r.fields++
			r.inLine = true
		default:
			r.inLine = true
		}
	}
}

// check returns the reason to refuse a request, or nil. The statuses are those of nats-server.
func (o *Options) check(req *http.Request, secure bool) *RefusedError {
	key, keyErr := base64.StdEncoding.DecodeString(req.Header.Get("Sec-Websocket-Key"))
	switch {
	case wantsMQTT(req) && !o.MQTT:
		return &RefusedError{http.StatusNotFound, "the client asks for MQTT; add an `mqtt` block to serve it"}
	case req.Method == http.MethodPost && !asksForUpgrade(req):
		return &RefusedError{http.StatusMethodNotAllowed, "the method is not GET; to publish by HTTP, add `http: true` to the block `websocket`"}
	case req.Method != http.MethodGet:
		return &RefusedError{http.StatusMethodNotAllowed, "the method is not GET"}
	case req.Host == "":
		return &RefusedError{http.StatusBadRequest, "the header Host is missing"}
	case !hasToken(req, "Upgrade", "websocket") || !hasToken(req, "Connection", "upgrade"):
		return &RefusedError{http.StatusBadRequest, "the request asks for no upgrade; a proxy must pass on the headers Upgrade and Connection"}
	case keyErr != nil || len(key) != 16:
		return &RefusedError{http.StatusBadRequest, "Sec-WebSocket-Key is missing or invalid"}
	case !hasToken(req, "Sec-Websocket-Version", "13"):
		return &RefusedError{http.StatusBadRequest, "Sec-WebSocket-Version is not 13"}
	case isLeaf(req) && !o.Leaf:
		return &RefusedError{http.StatusNotFound, "the client is a leaf node; a hub serves it with `leafnodes { port, authorization }`"}
	}
	if reason := o.CheckOrigin(pageOf(req, secure)); reason != "" {
		return &RefusedError{http.StatusForbidden, reason}
	}
	return nil
}

// accept returns the agreed parameters and the response for a valid request.
func (o *Options) accept(req *http.Request) (*Handshake, string) {
	h := &Handshake{
		MQTT:         wantsMQTT(req),
		Leaf:         isLeaf(req),
		Compression:  o.Compression && slices.ContainsFunc(tokens(req, "Sec-Websocket-Extensions"), canCompress),
		Unmasked:     req.Header.Get("Nats-No-Masking") == "true",
		Cookies:      req.Cookies(),
		ForwardedFor: forwardedFor(req),
	}
	lines := []string{
		"HTTP/1.1 101 Switching Protocols", "Upgrade: websocket", "Connection: Upgrade",
		"Sec-WebSocket-Accept: " + acceptKey(req.Header.Get("Sec-Websocket-Key")),
	}
	if h.Compression {
		lines = append(lines, compressionHeader)
	}
	if h.Unmasked {
		lines = append(lines, "Nats-No-Masking: true")
	}
	if name := mqttSubprotocol(req); name != "" {
		lines = append(lines, "Sec-Websocket-Protocol: "+name)
	}
	for _, name := range slices.Sorted(maps.Keys(o.Headers)) {
		lines = append(lines, name+": "+o.Headers[name])
	}
	return h, strings.Join(lines, "\r\n") + "\r\n\r\n"
}

// compressionHeader agrees that each message is compressed alone, so an idle connection holds no
// dictionary.
const compressionHeader = "Sec-WebSocket-Extensions: permessage-deflate; server_no_context_takeover; client_no_context_takeover"

// acceptKey returns the server's answer to a client's key.
func acceptKey(key string) string {
	sum := sha1.Sum([]byte(key + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11")) //nolint:gosec // see the import
	return base64.StdEncoding.EncodeToString(sum[:])
}

// asksForUpgrade also recognizes a handshake from which a proxy has removed the header Upgrade.
func asksForUpgrade(req *http.Request) bool {
	return hasToken(req, "Upgrade", "websocket") || req.Header.Get("Sec-Websocket-Key") != ""
}

// forwardedFor returns [Handshake.ForwardedFor].
func forwardedFor(req *http.Request) string {
	if chain := tokens(req, "X-Forwarded-For"); len(chain) > 0 {
		if addr, err := netip.ParseAddr(chain[0]); err == nil {
			return addr.WithZone("").String()
		}
	}
	return ""
}

func isLeaf(req *http.Request) bool { return strings.HasSuffix(req.URL.EscapedPath(), LeafPath) }

func wantsMQTT(req *http.Request) bool {
	return strings.HasSuffix(req.URL.EscapedPath(), "/mqtt") || mqttSubprotocol(req) != ""
}

// mqttSubprotocol returns the subprotocol for MQTT that the client offers, or "".
func mqttSubprotocol(req *http.Request) string {
	for _, name := range []string{"mqtt", "mqttv3.1"} {
		if slices.Contains(tokens(req, "Sec-Websocket-Protocol"), name) {
			return name
		}
	}
	return ""
}

// canCompress reports whether the server can accept an offered extension. It cannot limit its
// window, so it declines an offer that asks for that.
func canCompress(offer string) bool {
	name, params, _ := strings.Cut(strings.ToLower(offer), ";")
	return strings.TrimSpace(name) == "permessage-deflate" && !strings.Contains(params, "server_max_window_bits")
}

// tokens returns the comma-separated values of a header.
func tokens(req *http.Request, header string) (list []string) {
	for _, line := range req.Header[header] {
		for token := range strings.SplitSeq(line, ",") {
			list = append(list, strings.TrimSpace(token))
		}
	}
	return list
}

func hasToken(req *http.Request, header, want string) bool {
	return slices.ContainsFunc(tokens(req, header), func(t string) bool { return strings.EqualFold(t, want) })
}

// ReservedHeader reports whether the handshake needs the header itself, so that [Options.Headers]
// must not contain it.
func ReservedHeader(name string) bool {
	name = strings.ToLower(name)
	return strings.HasPrefix(name, "sec-websocket-") || slices.Contains([]string{"host", "content-length", "connection", "upgrade", "nats-no-masking"}, name)
}
