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
	"strings"
	"time"
)

// Commands make a running program do something. Any user who may open the socket can send them, as
// POST requests. The JSON of request and response depends on the command.

// CommandPath is the URL prefix of commands. The command's name follows it.
const CommandPath = "/v1/command/"

// maxCommand is the maximum size of a command's request, in bytes.
const maxCommand = 16 << 20

// answerTimeout is how long a caller may take to read an answer.
const answerTimeout = 5 * time.Minute

// Command runs the named command. Its answer is encoded as JSON. A [*CommandError] sets the exit
// code of the calling program.
type Command func(ctx context.Context, name string, request []byte) (answer any, err error)

// CommandError reports why a command failed.
type CommandError struct {
	Text string `json:"error"`
	Exit int    `json:"exit_code"`
}

func (r *CommandError) Error() string { return r.Text }

const (
	timeoutRemedy   = "read its log, and check the machine's load, its disk, and the other nodes if it is in a cluster"
	commandTimedOut = ", and a change may still take effect: " + timeoutRemedy + "; then see whether you must repeat the command"
)

// errorText returns the text of a command's error. It explains a timeout that the command has left unexplained.
func errorText(err error) string {
	// The text decides, because an error from another node has lost its type.
	if step, ok := strings.CutSuffix(err.Error(), context.DeadlineExceeded.Error()); ok {
		return step + "the program has not finished in time" + commandTimedOut
	}
	return err.Error()
}

// Handle sets the function that runs commands.
func (s *Server) Handle(fn Command) { s.command.Store(&fn) }

func (s *Server) serveCommand(log *slog.Logger) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		fn := s.command.Load()
		if fn == nil {
			http.Error(w, "the program is starting", http.StatusServiceUnavailable)
			return
		}
		ServeCommand(w, r, socketCaller(r), log, *fn)
	}
}

// ServeCommand runs the command that r's path value "name" names, and sends its answer.
func ServeCommand(w http.ResponseWriter, r *http.Request, by Caller, log *slog.Logger, run Command) {
	request, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxCommand))
	if large, ok := errors.AsType[*http.MaxBytesError](err); ok {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusBadRequest)
		_ = json.NewEncoder(w).Encode(errLargeRequest(large.Limit)) // the caller may be gone
		return
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var answer any
	w = withHeartbeats(w, r, StallLimit, func(ctx context.Context) {
		answer, err = run(WithCaller(ctx, by), r.PathValue("name"), request)
	})
	if errors.Is(err, ErrBusy) {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		refusal := &CommandError{Exit: 1}
		errors.As(err, &refusal)
		w.WriteHeader(http.StatusUnprocessableEntity)
		answer = &CommandError{Text: errorText(err), Exit: refusal.Exit}
	}
	if err := json.NewEncoder(w).Encode(answer); err != nil {
		log.Debug("admin answer not sent", "error", err)
	}
}

func errLargeRequest(limit int64) *CommandError {
	return &CommandError{Exit: 1, Text: fmt.Sprintf("the command has not run, because its request has more than %d KiB: split its input", limit>>10)}
}

// EncodeRequest returns the body of a command. It refuses one that the program would cut off, because
// the caller could not tell then whether the command has run.
func EncodeRequest(request any) ([]byte, error) {
	body, err := json.Marshal(request)
	if len(body) > maxCommand {
		return nil, errLargeRequest(maxCommand)
	}
	return body, err
}

// Do sends a command to the program at the socket, and decodes the response into answer.
// The error is a [*CommandError] if the command failed. It wraps [ErrNotRunning] or [ErrBusy] if
// the program could not take the command.
func (at Socket) Do(ctx context.Context, name string, request, answer any) error {
	b, err := EncodeRequest(request)
	if err != nil {
		return err
	}
	return at.call(ctx, http.MethodPost, CommandPath+name, bytes.NewReader(b), func(resp *http.Response) error {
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
