package admin

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
)

func TestLargeRequestNamesItsLimit(t *testing.T) {
	if _, err := EncodeRequest(strings.Repeat("x", maxCommand)); !strings.Contains(fmt.Sprint(err), "has not run") {
		t.Errorf("the caller gets %v", err)
	}
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", strings.NewReader(strings.Repeat("x", 2000)))
	r.Body = http.MaxBytesReader(w, r.Body, 1<<10)
	ServeCommand(w, r, Caller{}, nil, nil)
	if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "more than 1 KiB") {
		t.Errorf("the program answers %d %s", w.Code, w.Body)
	}
}

func TestTimeoutNamesARemedy(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	at := Socket{Path: filepath.Join(t.TempDir(), "s")}
	s, err := at.Serve(func() (Status, error) { return Status{}, nil }, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	s.Handle(func(context.Context, string, []byte) (any, error) { return nil, fmt.Errorf("save: %v", ctx.Err()) })
	_, err = at.Ask(ctx)
	for want, err := range map[string]error{
		"has not answered in time: read its log":                       err,
		"has not answered in time, and a change may":                   at.Do(ctx, "pause", nil, nil),
		"save: the program has not finished in time, and a change may": at.Do(t.Context(), "pause", nil, nil),
	} {
		if text := fmt.Sprint(err); !strings.Contains(text, want) || strings.Contains(text, "deadline") {
			t.Errorf("got %q, want %q", text, want)
		}
	}
}
