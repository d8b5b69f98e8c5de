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

// keeps reports whether the connection can take another request after r. Only a success shows that a POST's body was
// read. The next request gets a new reader, and would miss what the present one has read ahead.
func (r *response) keeps(req *http.Request, in *bufio.Reader) bool {
	bodyRead := req.Method == http.MethodPost || req.ContentLength == 0
	clientKeeps := req.ProtoAtLeast(1, 1) && !req.Close
	return r.status == http.StatusOK && bodyRead && clientKeeps && in.Buffered() == 0
}

// send writes the response, and reports whether the connection stays open. After a refusal it waits a moment for the
// client to close.
func (r *response) send(conn net.Conn, req *http.Request, o *Options) (kept bool) {
	kept = r.keeps(req, o.Input)
	if kept { // the client can then give the connection up first
		r.with("Keep-Alive", fmt.Sprintf("timeout=%d", o.BodyTimeout/time.Second))
	}
	for name, value := range o.Headers {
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
		StatusCode: r.status, ProtoMajor: 1, ProtoMinor: 1, Request: req, Close: !kept,
		Header: r.header, ContentLength: int64(len(r.body)), Body: io.NopCloser(bytes.NewReader(r.body)),
	}
	_ = conn.SetWriteDeadline(time.Now().Add(answerWithin))
	out := bufio.NewWriter(conn)
	if encoded.Write(out) != nil || out.Flush() != nil {
		return false
	}
	if r.status != http.StatusOK {
		_ = conn.SetReadDeadline(time.Now().Add(discardTime))
		_, _ = io.CopyN(io.Discard, conn, discardBytes)
	}
	return kept
}
