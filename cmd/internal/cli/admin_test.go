package cli

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/link"
)

// Control characters in untrusted text from a running program are escaped before they reach the
// terminal.
func TestAnswersAreEscaped(t *testing.T) {
	const foreign = "\x1b[2J\nforged"
	socket := filepath.Join(t.TempDir(), "s")
	s, err := admin.Socket{Path: socket}.Serve(func() (admin.Status, error) {
		return admin.Status{
			Edges:      &link.HubStatus{Refused: 1, LastError: foreign, Down: "it does not listen"},
			Conditions: health.List{health.EdgePortDown.New("it does not listen"), health.Other.New("edge %s", foreign)},
		}, nil
	}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for _, c := range []struct {
		args, want string
		code       int
	}{
		{"status", `\x1b[2J\nforged`, node.ExitOK},
		{"status --check", "it does not listen [edge_port_down]\n" + `edge \x1b[2J\nforged`, node.ExitNotWell},
		{"status --json", `"\u001b[2J\nforged"`, node.ExitOK},
	} {
		var out strings.Builder
		code := Run(Program{Server: node.Program{Program: config.Hub}}, append(strings.Fields(c.args), "--socket", socket), &out, &out)
		if code != c.code || !strings.Contains(out.String(), c.want) || strings.Contains(out.String(), "\x1b") {
			t.Errorf("%s: code %d, output %q", c.args, code, out.String())
		}
	}
}

func TestCommandOfAnotherUser(t *testing.T) {
	f := &Flags{program: Program{Server: node.Program{Program: config.Hub}}}
	if err := f.explainNoAnswer("/store/admin.sock", fmt.Errorf("ask: %w", syscall.EACCES)); !strings.Contains(err.Error(), "as the user that runs hub, or as root") {
		t.Error(err)
	}
}
