package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/testkit/simnet"
)

const testPatience = 10 * time.Second

func simulatedSocket() Socket { return Socket{Path: "admin.sock", Network: simnet.New().Host("hub")} }

func TestCallerWaitsWhileCommandMakesProgress(t *testing.T) {
	for name, c := range map[string]struct {
		steps int
		step  time.Duration
		fails error
		want  string
		took  time.Duration
	}{
		"quick":        {want: "done"},
		"one step":     {steps: 1, step: time.Minute, want: "done", took: time.Minute},
		"many steps":   {steps: 20, step: time.Minute, want: "done", took: 20 * time.Minute},
		"late refusal": {steps: 1, step: time.Minute, fails: &CommandError{Text: "no", Exit: 78}, want: "no, exit code 78", took: time.Minute},
		"late stop":    {steps: 1, step: time.Minute, fails: ErrBusy, want: ErrBusy.Error(), took: time.Minute},
		"hangs":        {steps: 1, step: time.Hour, want: "has not answered in time, and a change may", took: StallLimit + testPatience},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				at := simulatedSocket()
				s, err := at.Serve(nil, slog.New(slog.DiscardHandler))
				if err != nil {
					t.Fatal(err)
				}
				defer s.Close()
				s.Handle(func(ctx context.Context, _ string, _ []byte) (any, error) {
					for range c.steps {
						retry.Sleep(ctx, c.step)
						Progress(ctx)
					}
					return "done", c.fails
				})
				ctx, cancel := WithPatience(t.Context(), testPatience)
				defer cancel()
				got, began := "", time.Now()
				if err := at.Do(ctx, "work", nil, &got); err != nil {
					got = err.Error()
					if refusal, ok := errors.AsType[*CommandError](err); ok {
						got += fmt.Sprint(", exit code ", refusal.Exit)
					}
				}
				if took := time.Since(began); !strings.Contains(got, c.want) || (took-c.took).Abs() > 2*heartbeatInterval {
					t.Errorf("%q after %v", got, took)
				}
			})
		})
	}
}

// A frozen program sends no heartbeats, and neither does an older one.
func TestCallerLeavesSilentProgram(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		at := simulatedSocket()
		ln, err := at.Network.ListenUnix(at.Path)
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		go func(ln net.Listener) {
			if conn, err := ln.Accept(); err == nil {
				_, _ = io.Copy(io.Discard, conn)
				conn.Close()
			}
		}(ln)
		ctx, cancel := WithPatience(t.Context(), testPatience)
		defer cancel()
		began := time.Now()
		if _, err := at.Ask(ctx); err == nil || !strings.Contains(err.Error(), "in time") || time.Since(began) != testPatience {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}

func TestOlderCallerGetsNoHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
		ServeCommand(w, r, Caller{}, slog.New(slog.DiscardHandler), func(context.Context, string, []byte) (any, error) {
			time.Sleep(time.Minute)
			return nil, errors.New("no")
		})
		if w.Code != http.StatusUnprocessableEntity || !strings.HasPrefix(w.Body.String(), `{"error":"no"`) {
			t.Errorf("%d %q", w.Code, w.Body)
		}
	})
}
