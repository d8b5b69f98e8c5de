package admin

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/retry"
)

// Heartbeats tell a caller that its request is still at work. They stop if the program freezes or the work stalls,
// and the caller's patience then runs out.
//
// A caller asks for them with heartbeatHeader. If the work outlasts a heartbeatInterval, the response has status 200
// and that header. Its body is an empty line for each heartbeat, a line with the real status code, and the real body.
// Informational responses would be simpler, but some proxies take them for final.

const (
	heartbeatHeader   = "Petiole-Heartbeat"
	heartbeatInterval = time.Second
)

// withHeartbeats runs work, and sends heartbeats until it ends, or reports no [Progress] for stall.
// It returns the writer for the response.
func withHeartbeats(w http.ResponseWriter, r *http.Request, stall time.Duration, work func(context.Context)) http.ResponseWriter {
	control := http.NewResponseController(w)
	_ = control.SetWriteDeadline(time.Time{}) // some commands read whole streams; they end when the caller disconnects
	defer func() { _ = control.SetWriteDeadline(time.Now().Add(answerTimeout)) }()
	if r.Header.Get(heartbeatHeader) == "" {
		work(r.Context())
		return w
	}
	moving, stop := WithPatience(r.Context(), stall)
	defer stop()
	sent := make(chan bool, 1)
	go func() { sent <- sendHeartbeats(moving, w) }()
	work(context.WithValue(r.Context(), patienceKey{}, moving.Value(patienceKey{}))) // a stall does not cancel the work
	stop()
	if <-sent {
		return &lateResponse{ResponseWriter: w}
	}
	return w
}

// sendHeartbeats runs until ctx ends, and reports whether it has begun the response.
func sendHeartbeats(ctx context.Context, w http.ResponseWriter) (begun bool) {
	for retry.Sleep(ctx, heartbeatInterval) {
		w.Header().Set(heartbeatHeader, "1")
		w.Header().Set("X-Accel-Buffering", "no") // asks a proxy to pass each heartbeat on
		begun = true
		_, _ = io.WriteString(w, "\n") // a caller that is gone ends ctx
		_ = http.NewResponseController(w).Flush()
	}
	return begun
}

// lateResponse writes a response after heartbeats.
type lateResponse struct {
	http.ResponseWriter
	hasStatus bool
}

func (l *lateResponse) WriteHeader(status int) {
	l.hasStatus = true
	_, _ = fmt.Fprintln(l.ResponseWriter, status) // the next write fails too
}

func (l *lateResponse) Write(b []byte) (int, error) {
	if !l.hasStatus {
		l.WriteHeader(http.StatusOK)
	}
	return l.ResponseWriter.Write(b)
}

// RoundTrip sends a request to a program, and returns the response that follows its heartbeats.
// Each part of the request or the response that moves counts as [Progress] of the request's context.
func RoundTrip(transport http.RoundTripper, req *http.Request) (*http.Response, error) {
	req.Header.Set(heartbeatHeader, "1")
	if req.Body != nil {
		req.Body = &movingBody{req.Context(), req.Body}
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	body := bufio.NewReader(&movingBody{req.Context(), resp.Body})
	resp.Body = struct {
		io.Reader
		io.Closer
	}{body, resp.Body}
	if resp.Header.Get(heartbeatHeader) == "" {
		return resp, nil
	}
	if resp.StatusCode, err = readStatus(body); err != nil {
		_ = resp.Body.Close() // err says more
		return nil, err
	}
	resp.Status = fmt.Sprint(resp.StatusCode, " ", http.StatusText(resp.StatusCode))
	return resp, nil
}

// readStatus skips the heartbeats, and returns the status code after them.
func readStatus(body *bufio.Reader) (int, error) {
	for {
		line, err := body.ReadSlice('\n')
		if err != nil {
			return 0, err
		}
		if code := strings.TrimSpace(string(line)); code != "" {
			return strconv.Atoi(code)
		}
	}
}

// movingBody reports each read as [Progress].
type movingBody struct {
	ctx context.Context
	io.ReadCloser
}

func (b *movingBody) Read(p []byte) (int, error) {
	defer Progress(b.ctx)
	return b.ReadCloser.Read(p)
}
