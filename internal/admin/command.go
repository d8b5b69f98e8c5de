package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"time"
)

// Commands are what a running program does for whoever may open its socket. They are sent as
// POST, with a document that depends on the command, as its answer does.

// commandPath is followed by the name of a command.
const commandPath = "/v1/command/"

// maxCommand bounds the documents of commands, in octets.
const maxCommand = 16 << 20

// Command does what a command asks for. Its answer becomes JSON. A [*CommandError] tells the exit
// code with which whoever asked ends.
type Command func(ctx context.Context, name string, request []byte) (answer any, err error)

// CommandError is why a command was not done.
type CommandError struct {
	Text string `json:"error"`
	Exit int    `json:"exit_code"`
}

func (r *CommandError) Error() string { return r.Text }

// Handle has the server do commands.
func (s *Server) Handle(fn Command) { s.command.Store(&fn) }

func (s *Server) serveCommand(log *slog.Logger) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		fn := s.command.Load()
		if fn == nil {
			http.Error(w, "the program is starting", http.StatusServiceUnavailable)
			return
		}
		request, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxCommand))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		// Some commands read whole streams. They end when the caller hangs up.
		_ = http.NewResponseController(w).SetWriteDeadline(time.Time{})
		answer, err := (*fn)(r.Context(), r.PathValue("name"), request)
		if errors.Is(err, ErrBusy) {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		if err != nil {
			refusal := &CommandError{Exit: 1}
			errors.As(err, &refusal)
			w.WriteHeader(http.StatusUnprocessableEntity)
			answer = &CommandError{Text: err.Error(), Exit: refusal.Exit}
		}
		if err := json.NewEncoder(w).Encode(answer); err != nil {
			log.Debug("admin answer not sent", "error", err)
		}
	}
}

// Do has the program whose socket is at path do a command, and stores its answer in answer. The
// error is a [*CommandError] if the program refuses, or wraps [ErrNotRunning] or [ErrBusy].
func Do(ctx context.Context, path, name string, request, answer any) error {
	b, err := json.Marshal(request)
	if err != nil {
		return err
	}
	return call(ctx, path, http.MethodPost, commandPath+name, bytes.NewReader(b), func(resp *http.Response) error {
		switch resp.StatusCode {
		case http.StatusOK:
			return json.NewDecoder(resp.Body).Decode(answer)
		case http.StatusNotFound, http.StatusMethodNotAllowed:
			return fmt.Errorf("the running program is older than this command: restart it")
		case http.StatusUnprocessableEntity:
			r := &CommandError{}
			if err := json.NewDecoder(resp.Body).Decode(r); err != nil {
				return err
			}
			return r
		}
		return fmt.Errorf("the program answers %s", resp.Status)
	})
}
