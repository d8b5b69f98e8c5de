package app

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/admin"
	"petiole/internal/config"
	"petiole/internal/escape"
	"petiole/internal/fleet"
	"petiole/internal/invite"
	"petiole/storage/vfs"
	"petiole/sync/frame"
	"petiole/sync/link"
)

// joinVariable is the environment variable that may hold the token of an invitation.
const joinVariable = "PETIOLE_JOIN"

// JoinCommand has the edge join a hub that has invited it.
func JoinCommand(f *Flags) *cobra.Command {
	var file string
	var patience time.Duration
	c := &cobra.Command{
		Use:   "join [TOKEN]",
		Short: "Join the hub that has invited this edge",
		Long: `Join the hub that has invited this edge: "hub invite" prints the command. The token
may also be in a file (--token-file, - for standard input) or in the environment
variable PETIOLE_JOIN.

The edge's store says from then on which hub it belongs to, so name that store as the
edge is told it: with -c or -sd. An edge that runs links at once, any other when it
starts. If the answer was lost, the same command may be given again on this machine.`,
		Args: cobra.ArbitraryArgs, // a mail program may have broken the token
		RunE: func(cmd *cobra.Command, args []string) error {
			t, err := givenToken(cmd, args, file)
			if err != nil {
				return err
			}
			return f.join(cmd, t, patience)
		},
	}
	c.Flags().StringVar(&file, "token-file", "", "`file` that holds the token; - is standard input")
	c.Flags().DurationVar(&patience, "timeout", 30*time.Second, "how `long` the hub is tried")
	return c
}

// givenToken finds and reads the token.
func givenToken(cmd *cobra.Command, args []string, file string) (*invite.Token, error) {
	text := strings.Join(args, " ")
	switch {
	case text != "" && file != "":
		return nil, Exit(ExitUsage, errors.New("there is a token, and --token-file: leave one of them out"))
	case file == "-":
		b, err := io.ReadAll(io.LimitReader(cmd.InOrStdin(), 1<<20))
		if err != nil {
			return nil, fmt.Errorf("read the token: %w", err)
		}
		text = string(b)
	case file != "":
		b, err := os.ReadFile(file)
		if err != nil {
			return nil, Exit(ExitUsage, fmt.Errorf("--token-file: %w", err))
		}
		text = string(b)
	case text == "":
		if text = os.Getenv(joinVariable); text == "" {
			return nil, Exit(ExitUsage, errors.New("the token is missing: `hub invite NAME` prints the whole command at the hub"))
		}
	}
	return readToken(text)
}

func readToken(text string) (*invite.Token, error) {
	if lines := strings.Count(strings.TrimSpace(text), " join "); lines > 1 {
		return nil, Exit(ExitData, fmt.Errorf("there are %d tokens: give each edge its own", lines))
	}
	t, err := invite.Parse(text)
	if err != nil {
		return nil, Exit(ExitData, fmt.Errorf("%w: copy all of what `hub invite` has printed", err))
	}
	return t, nil
}

// join has the edge that the flags point to join a hub.
func (f *Flags) join(cmd *cobra.Command, t *invite.Token, patience time.Duration) error {
	cfg, err := f.read(cmd)
	if err != nil {
		return err
	}
	if cfg.Uplink != nil {
		p := cfg.At("hub")
		p.What, p.Remedy = "the configuration names a hub already", "remove `hub` there, and join then; the invitation is still good"
		return &config.Error{Problems: []*config.Problem{p}}
	}
	dir, err := f.program.storeDir(cfg)
	if err != nil {
		return Exit(ExitConfig, err)
	}
	cfg.JetStream.StoreDir = dir
	ctx, cancel := context.WithTimeout(cmd.Context(), patience)
	defer cancel()
	w, err := joinHub(ctx, dir, t, cfg.ServerName, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	if off := time.Since(w.Time); off.Abs() > time.Minute {
		is := "behind"
		if off > 0 {
			is = "ahead of"
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "edge: this machine's clock is %s %s the hub's: set it, or switch on time synchronisation, for messages carry its time\n", fleet.Span(off.Abs()), is)
	}
	return f.linkNow(cmd, cfg, escape.Line(w.Name))
}

// linkNow has the edge link that has joined as name, if it runs, and says what became of it.
func (f *Flags) linkNow(cmd *cobra.Command, cfg *config.Config, name string) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), 2*askTimeout)
	defer cancel()
	out := cmd.OutOrStdout()
	var st linked
	err := admin.Do(ctx, SocketPath(cfg), doLink, nil, &st)
	escape.All(&st)
	switch {
	case errors.Is(err, admin.ErrNotRunning):
		fmt.Fprintf(out, "joined as %s; the edge links when it starts next (%s says so)\n", name, fullPath(filepath.Join(cfg.JetStream.StoreDir, config.JoinedFile)))
		return nil
	case err != nil:
		return fmt.Errorf("joined as %s, but the running edge does not link: %w", name, err)
	case st.Connected:
		fmt.Fprintf(out, "joined as %s, and linked to hub %s\n", name, st.Hub)
	default:
		fmt.Fprintf(out, "joined as %s; the running edge links as soon as it can (%s)\n", name, cmp.Or(st.Error, "no answer yet"))
	}
	return nil
}

// joinHub has the hub of a token let in the device whose store is in dir, and keeps there what
// the hub says. Its errors have exit codes. It may be repeated.
func joinHub(ctx context.Context, dir string, t *invite.Token, name string, log *slog.Logger) (*invite.Welcome, error) {
	if err := vfs.OS.MkdirAll(dir); err != nil {
		return nil, StoreError(dir, err)
	}
	device, err := link.LoadDevice(dir, nil, log)
	if errors.Is(err, fs.ErrPermission) {
		return nil, Exit(ExitCannotStore, fmt.Errorf("this user may not use the store: give the command as the user that runs the edge, or as root (%w)", err))
	}
	if err != nil {
		return nil, Exit(ExitCannotStore, fmt.Errorf("device key: %w", err))
	}
	answer, err := link.Join(ctx, link.JoinOptions{
		URLs: t.URLs, TLS: link.ClientTLS{Pinned: strings.Join(t.Pins, " ")}, Device: device, Secret: t.Secret.String(),
		Name: name, Software: Version,
	})
	if err != nil {
		return nil, notJoined(err)
	}
	w := &invite.Welcome{}
	file := filepath.Join(dir, config.JoinedFile)
	err = json.Unmarshal(answer, w)
	text := w.Config(t)
	if err == nil {
		_, _, err = config.Joined(file, text)
	}
	if err != nil {
		return nil, fmt.Errorf("this edge does not understand what the hub has for it: update it, and join again with the same token (%w)", err)
	}
	if err := link.WriteFile(file, text); err != nil {
		return nil, Exit(ExitCannotStore, fmt.Errorf("the hub has let this edge in, but that cannot be kept: %w; make room, or let this user write there, and join again with the same token", err))
	}
	return w, nil
}

// notJoined says why a hub was not joined, with the exit code.
func notJoined(err error) error {
	var (
		refused *frame.Error
		cert    *link.CertError
	)
	switch {
	case errors.As(err, &cert):
		return Exit(ExitUnavailable, fmt.Errorf("another hub answers at %s than the one that made this invitation, with the certificate %s: check the address, or have a new invitation made if the hub was set up anew", cert.URL, cert.Actual))
	case errors.As(err, &refused) && refused.Code == frame.CodeAuth:
		return Exit(ExitRefused, errors.New(escape.Line(refused.Text)))
	case refused != nil:
		return Exit(ExitUnavailable, fmt.Errorf("the hub cannot let this edge in now, and the invitation is still good: %s", escape.Line(refused.Text)))
	}
	return Exit(ExitUnavailable, fmt.Errorf("the hub was not reached, and the invitation is still good: %w", err))
}
