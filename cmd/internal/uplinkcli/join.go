// Package uplinkcli is the command line of the link to a hub: `join`, `plan` and their like, for edges and sites.
package uplinkcli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/internal/base/escape"
	"petiole/internal/base/httpproxy"
	"petiole/internal/config"
	"petiole/internal/config/input"
	"petiole/internal/fleet"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/node/uplink"
)

// JoinCommand returns `edge join`.
func JoinCommand(f *cli.Flags) *cobra.Command {
	var flags joinFlags
	var ifNew bool
	var consent consentFlags
	c := &cobra.Command{
		Use:   "join [TOKEN]",
		Short: "Join the hub that has invited this edge",
		Long: `Join the hub that has invited this edge. "hub invite" prints the whole command. The
token may also be in a file (--token-file, - for standard input) or in the environment
variable PETIOLE_JOIN.

The hub is recorded in the edge's store, so pass the same -c or -sd as to the edge. A
running edge connects at once, and a stopped one at its next start. If the hub's response
is lost, the same command can be repeated on this machine. The hub refuses a token for
another name than the one under which it knows this store.

The command prints the hub's plan: what crosses the link. The hub may change it later,
unless you pass --ask. --deny keeps subjects out of every plan. Both are saved in
link.conf in the store, as are --proxy, --logs and --upgrades. "edge allow" changes the
last two later. Where UDP is blocked, the command uses TCP.`,
		Args: cobra.ArbitraryArgs, // a mail program may have split the token into several words
		RunE: func(cmd *cobra.Command, args []string) error {
			choices, err := flags.read(cmd)
			if err != nil {
				return err
			}
			if err := consent.read(cmd, &choices); err != nil {
				return err
			}
			if ifNew {
				cfg, err := f.Load(cmd)
				if err != nil {
					return err
				}
				if cfg.Uplink != nil || cfg.HubUnknown != "" { // with a damaged record of its hub, an edge still captures messages
					return skipJoin(cmd, cfg, choices)
				}
			}
			text, err := givenToken(cmd, args, flags.file)
			if err != nil {
				return err
			}
			t, err := uplink.ReadToken(text)
			if err != nil {
				return err
			}
			return join(f, cmd, t, choices, flags.patience, consent.rollback)
		},
	}
	flags.addTo(c, config.Edge)
	c.Flags().BoolVar(&ifNew, "if-new", false, "if this edge has a hub already, only check that the other flags are in force; for scripts that run at each start")
	consent.addTo(c)
	return c
}

// joinFlags are the flags that `edge join` and `hub join` share.
type joinFlags struct {
	program  config.Program
	file     string
	patience time.Duration
	choices  config.Choices
	ask      bool
}

func (f *joinFlags) addTo(c *cobra.Command, p config.Program) {
	f.program, f.patience = p, 30*time.Second
	c.Flags().StringVar(&f.file, "token-file", "", "`file` that holds the token; - is standard input")
	c.Flags().Var((*input.SubjectsFlag)(&f.choices.Deny), "deny", "`subjects` that no plan of the hub may touch, such as 'hr.>' or 'topic hr/#'")
	c.Flags().BoolVar(&f.ask, "ask", false, fmt.Sprintf(`make later plans wait for "%s plan accept"`, p))
	c.Flags().BoolVar(&f.choices.NoResend, "no-resend", false, "leave out the kept messages that a former hub has, even if it does not answer now")
	c.Flags().StringVar(&f.choices.Proxy, "proxy", "", "`URL` of an HTTP or SOCKS5 proxy, such as http://proxy:3128 (default: HTTPS_PROXY, which is not saved)")
	c.Flags().Var((*input.DurationFlag)(&f.patience), "timeout", "how long to try to reach the hub")
}

// read checks the flags, and returns the owner's choices.
func (f *joinFlags) read(cmd *cobra.Command) (config.Choices, error) {
	choices := f.choices
	for i, s := range choices.Deny {
		choices.Deny[i] = strings.TrimSpace(s)
		read, err := config.ParseChoices("", config.Choices{Plan: plan.Ask, Deny: choices.Deny[i : i+1]}.Text())
		if err != nil {
			return choices, node.Exit(node.ExitUsage, fmt.Errorf("--deny %q: accepted: a subject such as 'hr.>'", s))
		}
		for _, w := range read.Warnings {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: --deny: %s; %s\n", f.program, w.What, w.Remedy)
		}
	}
	if _, err := httpproxy.Parse(choices.Proxy); err != nil && choices.Proxy != "" {
		return choices, node.Exit(node.ExitUsage, fmt.Errorf("--proxy %w", err))
	}
	if f.ask {
		choices.Plan = plan.Ask
	}
	return choices, nil
}

// givenToken reads the token from the arguments, the token file or the environment.
func givenToken(cmd *cobra.Command, args []string, file string) (string, error) {
	text := strings.Join(args, " ")
	switch {
	case text != "" && file != "":
		return "", node.Exit(node.ExitUsage, errors.New("both a token and --token-file are given: leave one of them out"))
	case file != "":
		b, err := readTokenFile(file, cmd.InOrStdin())
		if err != nil {
			return "", node.Exit(node.ExitUsage, fmt.Errorf("--token-file: %w", err))
		}
		text = string(b)
	case text == "":
		text = os.Getenv(uplink.JoinVariable)
		if text == "" {
			return "", node.Exit(node.ExitUsage, errors.New("the token is missing: `hub invite NAME` prints the whole command at the hub"))
		}
	}
	return text, nil
}

// join makes an edge join the hub that issued the token t. The flags identify the edge.
func join(f *cli.Flags, cmd *cobra.Command, t *invite.Token, choices config.Choices, patience time.Duration, rollback bool) error {
	cfg, err := f.Read(cmd)
	if err != nil {
		return err
	}
	if cfg.Uplink != nil {
		p := cfg.At("hub")
		p.What, p.Remedy = "the configuration names a hub already", "remove `hub` there, then join again; the invitation is still valid"
		return &config.Error{Problems: []*config.Problem{p}}
	}
	dir, err := node.StoreDir(config.Edge, cfg)
	if err != nil {
		return node.Exit(node.ExitConfig, err)
	}
	cfg.JetStream.StoreDir = dir
	if _, err := httpproxy.Choose(cmp.Or(choices.Proxy, cfg.Link.Proxy)); err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "edge: the variable is ignored: %v\n", err)
	}
	before := *cfg
	before.JetStream.Enabled = true
	uplink.AddJoinedHub(&before)
	if err := guardTrial(cfg, keysAfterJoin(cfg, t, choices)); err != nil && !rollback {
		return err
	}
	sameHub := !uplink.LeavesHub(cfg, t)
	kept := ""
	if uplink.Moves(cfg, t) {
		kept = keptText(cmd.Context(), &before)
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), patience)
	defer cancel()
	w, err := uplink.JoinHub(ctx, node.Machine{}, cfg, t, choices, cfg.ServerName, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	if !w.NoResend {
		warnOfResend(cmd, config.Edge, kept)
	}
	warnOfRebuilt(cmd, config.Edge, choices.NoResend && !w.NoResend)
	old := before.Uplink
	renamed := old != nil && old.Name != w.Name
	if renamed {
		warnOfNewName(cmd, config.Edge, old.Name, w.Name)
	}
	if off := time.Since(w.Time); off.Abs() > time.Minute {
		is := "behind"
		if off > 0 {
			is = "ahead of"
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "edge: this machine's clock is %s %s the hub's: set it, or switch on time synchronisation, because messages are stamped with it\n", fleet.Span(off.Abs()), is)
	}
	err = linkNow(cmd, cfg, escape.Line(w.Name))
	cfg.JetStream.Enabled = true
	uplink.AddJoinedHub(cfg)
	if cfg.Link.Proxy == "" && usesAmbientProxy(t.URLs) {
		fmt.Fprintln(cmd.ErrOrStderr(), "edge: HTTPS_PROXY is not saved, and a service does not see it: if the link needs this proxy, set `proxy` in `link`")
	}
	for _, p := range cfg.Warnings {
		if filepath.Base(p.File) == config.JoinedFile {
			fmt.Fprintf(cmd.ErrOrStderr(), "edge: the hub's plan: %s; %s\n", escape.Line(p.What), escape.Line(p.Remedy))
		}
	}
	if r, unreadable := uplink.ReportPlan(cfg); unreadable == nil {
		writePlan(cmd.OutOrStdout(), config.Edge, r)
	}
	if sameHub && !renamed && before.Plan != nil && cfg.Plan != nil {
		warnOfEndedEntries(cmd, before.Plan, cfg.Plan)
	}
	if choices.HasConsent() || before.HubUnknown != "" || allowsAny(&before) || allowsAny(cfg) {
		writeConsent(cmd.OutOrStdout(), cfg.Consent())
	}
	if _, tooNew := plan.Decode(w.Packed()); errors.Is(tooNew, plan.ErrTooNew) {
		fmt.Fprintf(cmd.ErrOrStderr(), "edge: only the exports are applied: %v\n", tooNew)
	}
	return err
}

// warnOfEndedEntries names what a join has removed from the plan. A restored hub does not know these
// entries, so only the edge can name them.
func warnOfEndedEntries(cmd *cobra.Command, before, after *plan.Plan) {
	collected := plan.Plan{Exports: slices.Clone(after.Exports)} // a collected computer had other settings
	for i := range collected.Exports {
		collected.Exports[i].ExportSettings = collected.Exports[i].Collected()
	}
	kept := append(after.Lines(), collected.Lines()...)
	ended := slices.DeleteFunc(before.Lines(), func(line string) bool { return slices.Contains(kept, line) })
	if len(ended) > 0 {
		fmt.Fprintln(cmd.ErrOrStderr(), "edge: the invitation ends or changes these entries of the former plan. If a restore of the hub has lost them, add them again with `hub edges set`:")
		cli.WriteLines(cmd.ErrOrStderr(), "  ", ended)
	}
}

// keysAfterJoin returns the choice of release keys that a join amounts to. cfg has only the edge's own
// file, which takes precedence.
func keysAfterJoin(cfg *config.Config, t *invite.Token, given config.Choices) config.Choices {
	switch {
	case cfg.Link.Upgrades != nil:
		return config.Choices{}
	case given.Upgrades == nil && uplink.LeavesHub(cfg, t):
		return config.Choices{Upgrades: []string{}}
	}
	return given
}

// usesAmbientProxy reports whether HTTPS_PROXY applies to one of a hub's URLs.
func usesAmbientProxy(urls []string) bool {
	proxy, _ := httpproxy.Choose("") // nil after an error, which join has printed
	return slices.ContainsFunc(urls, func(text string) bool {
		u, err := url.Parse(text)
		return err == nil && proxy.Serves(u.Hostname(), u.Port())
	})
}

// linkNow asks the edge to connect to the hub that it has just joined, and prints the outcome. name
// is the edge's name at that hub. The edge need not be running.
func linkNow(cmd *cobra.Command, cfg *config.Config, name string) error {
	ctx, cancel := admin.WithPatience(cmd.Context(), cli.ReconfigureTimeout)
	defer cancel()
	out := cmd.OutOrStdout()
	var st uplink.LinkResult
	err := admin.Socket{Path: node.SocketPath(cfg)}.Do(ctx, uplink.LinkCommand, nil, &st)
	escape.All(&st)
	switch {
	case errors.Is(err, admin.ErrNotRunning):
		fmt.Fprintf(out, "joined as %s; the edge links when it starts next (saved in %s)\n", name, node.FullPath(filepath.Join(cfg.JetStream.StoreDir, config.JoinedFile)))
		if err := checkStopped(cfg); err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "edge: the running edge keeps its earlier hub and consent until it reloads: %v\n", err)
		}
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

// AddJoinedHub adds the hub that an edge has joined to its configuration, unless the configuration
// names a hub. It also turns JetStream on, unless that was explicitly turned off.
func AddJoinedHub(cmd *cobra.Command, cfg *config.Config) {
	dir, err := node.StoreDir(config.Edge, cfg)
	if err != nil {
		return // without a store directory, no join can have been saved
	}
	file := filepath.Join(dir, config.JoinedFile)
	_, err = os.Lstat(file)
	if cfg.Uplink != nil {
		if err == nil {
			p := cfg.At("hub")
			p.What = "hides the invitation in " + file + ", so the edge ignores the hub that it has joined, and that hub's plan"
			p.Remedy = "remove the `hub` block, or that file"
			cfg.Warnings = append(cfg.Warnings, p)
		}
		return
	}
	if err != nil && os.Getenv(uplink.JoinVariable) == "" { // if the variable is set, the edge will join a hub after it has started
		return
	}
	if !cfg.JetStream.Enabled && (cfg.At("jetstream").Line > 0 || cmd.Flags().Changed("jetstream")) {
		cfg.Warnings = append(cfg.Warnings, &config.Problem{File: file, What: "the edge does not connect to the hub that it has joined, because JetStream is off", Remedy: "turn it on", NoLink: true})
		return
	}
	cfg.JetStream.Enabled, cfg.JetStream.StoreDir = true, dir
	cfg.Warnings = slices.DeleteFunc(cfg.Warnings, func(p *config.Problem) bool { return p == cli.UnusedStoreDir })
	uplink.AddJoinedHub(cfg)
}

// readTokenFile reads the named file, or in for "-".
func readTokenFile(name string, in io.Reader) ([]byte, error) {
	const limit = 1 << 20
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		in = file
	}
	text, err := io.ReadAll(io.LimitReader(in, limit+1))
	if len(text) > limit {
		return nil, errors.New("the file has more than 1 MiB: keep only this edge's token in it")
	}
	return text, err
}
