package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

const (
	// backupPath is the URL path of an image of the store.
	backupPath = "/v1/backup"
	// errorTrailer carries a [CommandError] as JSON if the image is incomplete.
	errorTrailer = "Petiole-Error"
	// stuckReader is how long the program waits for a reader that takes nothing.
	stuckReader = 5 * time.Minute
)

// Backup writes an image of the program's store to w. If damaged is set, it does so even if it
// knows of damage. It returns errors as a [Command] does.
type Backup func(w io.Writer, damaged bool) error

// HandleBackup sets the function that serves backups.
func (s *Server) HandleBackup(fn Backup) { s.backup.Store(&fn) }

func (s *Server) serveBackup(w http.ResponseWriter, r *http.Request) {
	fn := s.backup.Load()
	if fn == nil {
		http.Error(w, "the program is starting", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Trailer", errorTrailer)
	out := &patientWriter{w}
	err := (*fn)(out, r.URL.Query().Get("damaged") == "true")
	out.extend()
	if errors.Is(err, ErrBusy) {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	} else if err != nil {
		refusal := &CommandError{Exit: 1}
		errors.As(err, &refusal)
		b, _ := json.Marshal(CommandError{Text: err.Error(), Exit: refusal.Exit}) // cannot fail
		w.Header().Set(errorTrailer, url.QueryEscape(string(b)))
	}
}

// patientWriter gives each write its own deadline.
type patientWriter struct{ w http.ResponseWriter }

func (p *patientWriter) extend() {
	_ = http.NewResponseController(p.w).SetWriteDeadline(time.Now().Add(stuckReader)) // fails only if the connection is closed
}

func (p *patientWriter) Write(b []byte) (int, error) {
	p.extend()
	return p.w.Write(b)
}

// ReadImage passes an image of the store of the program at the socket to read. The
// reader fails with a [*CommandError] if the program gives up. An error of read is returned as it is.
func (at Socket) ReadImage(ctx context.Context, damaged bool, read func(io.Reader) error) error {
	var readErr error
	err := at.call(ctx, http.MethodGet, backupPath+"?damaged="+strconv.FormatBool(damaged), nil, func(resp *http.Response) error {
		switch resp.StatusCode {
		case http.StatusOK:
			readErr = read(&imageReader{ctx, resp})
			return nil
		case http.StatusNotFound:
			return errors.New("the running program is older than this command: restart it, or stop it for the backup")
		}
		return fmt.Errorf("the program answers %s", resp.Status)
	})
	if err != nil {
		return err
	}
	return readErr
}

// ErrBrokenOff reports that the connection ended in the middle of an image.
var ErrBrokenOff = errors.New("the program has stopped, or has waited " + stuckReader.String() + " for the destination")

// imageReader reads an image, and turns an early end into its cause.
type imageReader struct {
	ctx  context.Context
	resp *http.Response
}

func (r *imageReader) Read(b []byte) (int, error) {
	n, err := r.resp.Body.Read(b)
	switch {
	case err == nil:
		return n, nil
	case r.ctx.Err() != nil:
		return n, r.ctx.Err()
	case err != io.EOF:
		return n, ErrBrokenOff
	}
	refusal := &CommandError{}
	if text, err := url.QueryUnescape(r.resp.Trailer.Get(errorTrailer)); err == nil && json.Unmarshal([]byte(text), refusal) == nil {
		return n, refusal
	}
	return n, io.EOF
}
