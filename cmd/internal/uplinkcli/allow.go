package uplinkcli

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/internal/config"
	"petiole/internal/config/input"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/node/ops/launcher"
	"petiole/node/uplink"
	"petiole/storage/vfs"
)

// consentFlags are the flags that `edge join` and `edge allow` share.
type consentFlags struct {
	logs     bool
	keys     []string
	rollback bool
}

func (f *consentFlags) addTo(c *cobra.Command) {
	c.Flags().BoolVar(&f.logs, "logs", false, "let the hub read this edge's log, and keep its warnings and crashes")
	c.Flags().Var((*input.ListFlag)(&f.keys), "upgrades", "let the hub install releases that one of these public `keys` has signed")
	c.Flags().BoolVar(&f.rollback, "rollback", false, "withdraw a key even if its release is on trial; the edge then restarts")
}

// read copies the flags that were given to c.
func (f *consentFlags) read(cmd *cobra.Command, c *config.Choices) error {
	if cmd.Flags().Changed("logs") {
		c.Logs = &f.logs
	}
	if !cmd.Flags().Changed("upgrades") {
		return nil
	}
	c.Upgrades = []string{}
	if slices.Equal(f.keys, []string{"none"}) {
		return nil
	}
	if len(f.keys) == 0 {
		return node.Exit(node.ExitUsage, errors.New("--upgrades is empty; accepted: public release keys, or none"))
	}
	for _, key := range f.keys {
		key = strings.TrimSpace(key)
		if err := config.CheckReleaseKey(key); err != nil {
			return node.Exit(node.ExitUsage, fmt.Errorf("--upgrades %w", err))
		}
		if !slices.Contains(c.Upgrades, key) {
			c.Upgrades = append(c.Upgrades, key)
		}
	}
	return nil
}

// AllowCommand returns `edge allow`.
func AllowCommand(f *cli.Flags) *cobra.Command {
	var flags consentFlags
	c := &cobra.Command{
		Use:   "allow",
		Short: "Let the hub read this edge's log or upgrade it",
		Long: `Change what an edge that has joined a hub allows that hub. Without flags, show it.

  edge allow --logs --upgrades KEY,SPARE      allow both
  edge allow --logs=false --upgrades none     withdraw both

The keys replace the earlier ones. The holder of a key can run any program as this
service, whatever "deny" says. The choice is saved in link.conf in the store, and a
running edge reloads its configuration. A withdrawal holds even if that reload fails.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var given config.Choices
			if err := flags.read(cmd, &given); err != nil {
				return err
			}
			return allow(f, cmd, given, flags.rollback)
		},
	}
	flags.addTo(c)
	return c
}

func allow(f *cli.Flags, cmd *cobra.Command, given config.Choices, rollback bool) error {
	cfg, err := locateJoined(f, cmd)
	switch {
	case err != nil:
		return err
	case cfg.HubUnknown != "":
		return node.Exit(node.ExitConfig, errors.New(cfg.HubUnknown))
	case cfg.Uplink == nil:
		return node.Exit(node.ExitConfig, errors.New("this edge has joined no hub: pass the same -c or -sd as to the edge, or these flags to `edge join`"))
	case !given.HasConsent():
		_, err := showConsent(f, cmd)
		return err
	case !cfg.Joined():
		return node.Exit(node.ExitConfig, errors.New("the configuration names the hub, so set `link { logs }` there; only an invited edge takes upgrades"))
	}
	if err := guardTrial(cfg, given); err != nil && !rollback {
		return err
	}
	if err := uplink.SaveConsent(node.Machine{}, cfg, given); err != nil {
		return err
	}
	refusal := f.Reconfigure(cmd, node.ReloadCommand, node.ReloadRequest{}, &node.ReloadResult{})
	refused := refusal != nil && !errors.Is(refusal, admin.ErrNotRunning)
	now, err := showConsent(f, cmd)
	applied := (given.Logs == nil || *given.Logs == now.Logs) && (given.Upgrades == nil || slices.Equal(given.Upgrades, now.Upgrades))
	switch {
	case err != nil:
		return fmt.Errorf("saved, but the running edge may keep the earlier choice until it reloads: %w", err)
	case !applied && refused:
		return fmt.Errorf("saved, but not in force until the edge reloads: %w", refusal)
	case !applied:
		return node.Exit(node.ExitConfig, fmt.Errorf("saved, but `link` in %s takes precedence: change `logs` or `upgrades` there", cfg.Path))
	case refused:
		fmt.Fprintf(cmd.ErrOrStderr(), "edge: this is in force, but the rest of the configuration is not reloaded: %v\n", refusal)
	}
	return nil
}

// guardTrial returns an error if the choice would restart a running edge.
func guardTrial(cfg *config.Config, given config.Choices) error {
	if !endsTrial(launcher.Store{FS: vfs.OS, Root: cfg.JetStream.StoreDir}, given) || checkStopped(cfg) == nil {
		return nil
	}
	return node.Exit(node.ExitUsage, errors.New("nothing is saved: a release is on trial, and without its key the edge restarts with the previous version. "+
		"That empties memory streams, also of what the hub lacks. Wait until `edge upgrade` shows the result, or add --rollback"))
}

// endsTrial reports whether the choice withdraws the key of a release that is on trial.
func endsTrial(store launcher.Store, given config.Choices) bool {
	st, _ := store.Load() // an unreadable state must not block a withdrawal
	return st.Upgrade.Step == launcher.Tried && given.Upgrades != nil && !slices.Contains(given.Upgrades, st.Upgrade.Key)
}

// locateJoined loads the configuration as far as it is valid. A typo must not block a withdrawal.
func locateJoined(f *cli.Flags, cmd *cobra.Command) (*config.Config, error) {
	cfg, err := f.Locate(cmd)
	if err == nil && cfg.Uplink == nil {
		AddJoinedHub(cmd, cfg)
	}
	return cfg, err
}

// showConsent prints and returns the consent of the running edge, or else that of its files.
func showConsent(f *cli.Flags, cmd *cobra.Command) (config.Consent, error) {
	st, err := f.Ask(cmd)
	c := config.Consent{Logs: st.SharesLog, Upgrades: st.UpgradeKeys}
	if errors.Is(err, admin.ErrNotRunning) {
		cfg, err := locateJoined(f, cmd)
		if err != nil {
			return c, err
		}
		if err := checkStopped(cfg); err != nil {
			return c, err
		}
		c = cfg.Consent()
	} else if err != nil {
		return c, err
	}
	writeConsent(cmd.OutOrStdout(), c)
	return c, nil
}

// checkStopped is for an edge that does not answer. It returns an error if its store is in use all the same.
func checkStopped(cfg *config.Config) error {
	lock, err := vfs.LockRead(filepath.Join(cfg.JetStream.StoreDir, "LOCK"))
	if err == nil {
		return lock.Close()
	}
	if errors.Is(err, vfs.ErrLocked) {
		return node.Exit(node.ExitUnavailable, fmt.Errorf("its store is in use, but no edge answers on %s; name its socket with --socket, or restart it", node.FullPath(node.SocketPath(cfg))))
	}
	return nil // no edge has run there
}

func allowsAny(c *config.Config) bool { return c.Link.SharesLogs() || len(c.Link.Upgrades) > 0 }

func writeConsent(w io.Writer, c config.Consent) {
	if c.Logs {
		fmt.Fprintln(w, "The hub may read this edge's log.")
	} else {
		fmt.Fprintln(w, "The hub may not read this edge's log.")
	}
	if len(c.Upgrades) > 0 {
		fmt.Fprintf(w, "The hub may install releases signed by %s.\n", strings.Join(c.Upgrades, " or "))
	} else {
		fmt.Fprintln(w, "The hub may not upgrade this edge.")
	}
}
