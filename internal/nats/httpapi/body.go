package httpapi

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"io"
	"mime"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"petiole/internal/base/lazyregexp"
)

// This file reads the body of a POST, and refuses one that the sender cannot have meant to be stored like this.

// checkBodyHeaders returns the refusal for a body that need not be read, or nil.
func checkBodyHeaders(req *http.Request, maxPayload int) *response {
	switch coding := codingOf(req); {
	case req.ContentLength > int64(maxPayload):
		return tooLarge()
	case req.ContentLength == 0 && req.Header.Get("Content-Length") == "":
		return refuse(http.StatusLengthRequired, "the request has no body; add one, and the header Content-Length")
	case coding != "" && coding != "gzip":
		return refuse(http.StatusUnsupportedMediaType, "the coding %.40q is not supported; send the body plain, or in gzip", coding).with("Accept-Encoding", "gzip")
	}
	return nil
}

// codingOf returns the content coding in its usual spelling, or "" for none.
func codingOf(req *http.Request) string {
	switch coding := strings.ToLower(strings.Join(req.Header.Values("Content-Encoding"), ", ")); coding {
	case "identity":
		return ""
	case "x-gzip":
		return "gzip"
	default:
		return coding
	}
}

// readBody returns the payload of a request that has passed [checkBodyHeaders].
func readBody(conn net.Conn, req *http.Request, m *meter, o *Options) ([]byte, *response) {
	if req.ProtoAtLeast(1, 1) && strings.EqualFold(req.Header.Get("Expect"), "100-continue") {
		_ = conn.SetWriteDeadline(time.Now().Add(answerWithin))
		_, _ = io.WriteString(conn, "HTTP/1.1 100 Continue\r\n\r\n") // if it fails, so does the read
	}
	_ = conn.SetReadDeadline(time.Now().Add(o.BodyTimeout))
	limit := int64(o.MaxPayload) + 1
	// A large read bypasses the buffer of Input. The last byte is read alone, so that a surplus shows there.
	body, err := m.readAll(io.MultiReader(io.LimitReader(req.Body, req.ContentLength-1), req.Body), req.ContentLength, limit)
	if err == nil && len(body) <= o.MaxPayload && hasSurplus(o.Input) {
		return nil, refuse(http.StatusBadRequest, "the body is longer than its Content-Length, which counts bytes and not characters")
	}
	if err == nil && len(body) <= o.MaxPayload && codingOf(req) == "gzip" {
		body, err = gunzip(body, m, limit)
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, refuse(http.StatusRequestTimeout, "the body has not arrived in time (handshake_timeout is %v); send it again", o.BodyTimeout)
	case errors.Is(err, errBusy):
		return nil, refuse(http.StatusServiceUnavailable, "too many large bodies are arriving at once; send it again")
	case err != nil:
		return nil, refuse(http.StatusBadRequest, "the body is incomplete or malformed; send it again")
	case len(body) > o.MaxPayload:
		return nil, tooLarge()
	case len(body) == 0:
		return nil, refuse(http.StatusBadRequest, "the body is empty; if it comes from a file, check that file")
	}
	return body, checkCharset(req, body)
}

func gunzip(body []byte, m *meter, limit int64) ([]byte, error) {
	plain, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	return m.readAll(plain, -1, limit)
}

// nextRequest matches what may follow a body: the line ends of old clients, and the start of a further request.
var nextRequest = lazyregexp.New(`^[\r\n]*(?:$|[A-Z]+ /)`)

// hasSurplus reports whether more of the body has arrived than its length has said.
func hasSurplus(in *bufio.Reader) bool {
	rest, _ := in.Peek(in.Buffered()) // cannot fail
	return !nextRequest().Match(rest)
}

// checkCharset admits plain ASCII whatever the declaration, because many libraries declare Latin-1 by default.
func checkCharset(req *http.Request, body []byte) *response {
	_, params, _ := mime.ParseMediaType(req.Header.Get("Content-Type")) // a malformed type declares nothing
	charset := strings.ToLower(params["charset"])
	notASCII := func(c byte) bool { return c >= utf8.RuneSelf || c < ' ' && c != '\t' && c != '\r' && c != '\n' }
	if charset == "" || charset == "utf-8" || charset == "utf8" || !slices.ContainsFunc(body, notASCII) {
		return nil
	}
	return refuse(http.StatusUnsupportedMediaType, "the character set %.40q is not supported; send the body in UTF-8, and declare that", charset)
}

const (
	// budgetBytes is how much the bodies of all requests may have in memory together, beyond freeBytes each.
	budgetBytes = 64 << 20
	// freeBytes keeps large bodies from crowding out ordinary ones.
	freeBytes = 16 << 10
)

var errBusy = errors.New("the budget for bodies is used up")

// Budget counts the bytes of the bodies in memory. The zero value is ready.
type Budget struct{ used atomic.Int64 }

// meter is one request's share of a [Budget].
type meter struct {
	budget *Budget
	limit  int64
	read   int64
}

func (m *meter) charged() int64 { return max(m.read-freeBytes, 0) }

// readAll reads up to limit bytes, or returns [errBusy]. size is their number, or -1 if that is unknown.
func (m *meter) readAll(r io.Reader, size, limit int64) ([]byte, error) {
	if size < 0 {
		return io.ReadAll(io.LimitReader(meteredReader{r, m}, limit))
	}
	if err := m.charge(size); err != nil {
		return nil, err
	}
	body := make([]byte, size, size+int64(len(lineEnd)))
	_, err := io.ReadFull(r, body)
	return body, err
}

// charge counts n more bytes, and returns [errBusy] if they exceed the budget.
func (m *meter) charge(n int64) error {
	before := m.charged()
	m.read += n
	if more := m.charged() - before; more > 0 && m.budget.used.Add(more) > m.limit {
		return errBusy
	}
	return nil
}

func (m *meter) release() { m.budget.used.Add(-m.charged()) }

type meteredReader struct {
	r io.Reader
	m *meter
}

func (r meteredReader) Read(p []byte) (int, error) {
	n, err := r.r.Read(p)
	return n, cmp.Or(r.m.charge(int64(n)), err)
}
