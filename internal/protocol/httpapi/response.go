package httpapi

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"
)

const plainText = "text/plain; charset=utf-8"

// A client may still be sending a body that was refused. If the socket closed with that unread, its reset
// could destroy the response. So the server discards that much, for that long.
const (
	discardBytes = 4 << 20
	discardTime  = time.Second
)

type response struct {
	status int
	header http.Header
	body   []byte
}

func success(contentType string, body []byte) *response {
	return &response{http.StatusOK, http.Header{"Content-Type": {contentType}}, body}
}

// refuse returns a response whose body is one line of text.
func refuse(status int, format string, args ...any) *response {
	return &response{status, http.Header{"Content-Type": {plainText}}, fmt.Appendf(nil, format+"\n", args...)}
}

func tooLarge() *response {
	return refuse(http.StatusRequestEntityTooLarge, "the message with its ID is larger than max_payload")
}

// preflight answers a browser that asks whether a page may send its request. The page's origin is trusted, and so are
// the headers that it wants to add.
func preflight(req *http.Request, methods string) *response {
	r := &response{status: http.StatusNoContent, header: http.Header{}}
	r.with("Access-Control-Allow-Methods", methods)
	r.with("Access-Control-Allow-Headers", strings.Join(req.Header.Values("Access-Control-Request-Headers"), ", "))
	return r.with("Access-Control-Max-Age", "600")
}

func (r *response) with(name, value string) *response {
	r.header.Set(name, value)
	return r
}

// send writes the response. After a refusal it waits a moment for the client to close.
func (r *response) send(conn net.Conn, req *http.Request, extra map[string]string) {
	for name, value := range extra {
		if r.header.Get(name) == "" {
			r.with(name, value)
		}
	}
	r.with("Date", time.Now().UTC().Format(http.TimeFormat))
	r.with("Cache-Control", "no-store")
	r.with("X-Content-Type-Options", "nosniff")
	r.with("Cross-Origin-Resource-Policy", "same-origin") // an <img> or a <script> sends no Origin
	if origin := req.Header.Get("Origin"); origin != "" {
		r.with("Access-Control-Allow-Origin", origin)
		r.with("Access-Control-Allow-Credentials", "true")
	}
	encoded := http.Response{
		StatusCode: r.status, ProtoMajor: 1, ProtoMinor: 1, Request: req, Close: true,
		Header: r.header, ContentLength: int64(len(r.body)), Body: io.NopCloser(bytes.NewReader(r.body)),
	}
	_ = conn.SetWriteDeadline(time.Now().Add(answerWithin))
	out := bufio.NewWriter(conn)
	if encoded.Write(out) != nil || out.Flush() != nil || r.status == http.StatusOK {
		return
	}
	_ = conn.SetReadDeadline(time.Now().Add(discardTime))
	_, _ = io.CopyN(io.Discard, conn, discardBytes)
}
