package app

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"strings"

	"petiole/internal/config"
	"petiole/internal/escape"
	"petiole/internal/invite"
	"petiole/storage/vfs"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/link"
)

// JoinVariable is the environment variable that may hold an invitation token.
const JoinVariable = "PETIOLE_JOIN"

func ReadToken(text string) (*invite.Token, error) {
	if lines := strings.Count(strings.TrimSpace(text), " join "); lines > 1 {
		return nil, Exit(ExitData, fmt.Errorf("there are %d tokens: give each edge its own", lines))
	}
	t, err := invite.Parse(text)
	if err != nil {
		return nil, Exit(ExitData, fmt.Errorf("%w: copy the whole line that `hub invite` printed", err))
	}
	return t, nil
}

// JoinHub redeems the token at its hub for the device whose store is in dir, and saves the hub's
// response there. It is safe to repeat. Its errors carry exit codes.
func JoinHub(ctx context.Context, dir string, t *invite.Token, name string, log *slog.Logger) (*invite.Welcome, error) {
	if err := vfs.OS.MkdirAll(dir); err != nil {
		return nil, StoreError(dir, err)
	}
	device, err := auth.LoadDevice(dir, nil, log)
	if errors.Is(err, fs.ErrPermission) {
		return nil, Exit(ExitCannotStore, fmt.Errorf("this user may not use the store: run the command as the user that runs the edge, or as root (%w)", err))
	}
	if err != nil {
		return nil, Exit(ExitCannotStore, fmt.Errorf("device key: %w", err))
	}
	answer, err := link.Join(ctx, link.JoinOptions{
		URLs: t.URLs, TLS: auth.ClientTLS{Pinned: strings.Join(t.Pins, " ")}, Device: device, Secret: t.Secret.String(),
		Name: name, Software: Version,
	})
	if err != nil {
		return nil, joinError(err)
	}
	w := &invite.Welcome{}
	file := filepath.Join(dir, config.JoinedFile)
	err = json.Unmarshal(answer, w)
	text := w.Config(t)
	if err == nil {
		_, _, err = config.Joined(file, text)
	}
	if err != nil {
		return nil, fmt.Errorf("this edge cannot parse the configuration from the hub: update the edge, and join again with the same token (%w)", err)
	}
	if err := auth.WriteFile(file, text); err != nil {
		return nil, Exit(ExitCannotStore, fmt.Errorf("the hub has admitted this edge, but the result cannot be saved: %w; free disk space, or let this user write there, and join again with the same token", err))
	}
	return w, nil
}

// joinError explains a failed join and adds the exit code.
func joinError(err error) error {
	var (
		refused *frame.Error
		cert    *auth.CertError
	)
	switch {
	case errors.As(err, &cert):
		return Exit(ExitUnavailable, fmt.Errorf("another hub answers at %s: its certificate %s is not the one in the invitation; check the address, or get a new invitation if the hub was reinstalled", cert.URL, cert.Actual))
	case errors.As(err, &refused) && refused.Code == frame.CodeAuth:
		return Exit(ExitRefused, errors.New(escape.Line(refused.Text)))
	case refused != nil:
		return Exit(ExitUnavailable, fmt.Errorf("the hub cannot admit this edge now, and the invitation is still valid: %s", escape.Line(refused.Text)))
	}
	return Exit(ExitUnavailable, fmt.Errorf("the hub was not reached, and the invitation is still valid: %w", err))
}
