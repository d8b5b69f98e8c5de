package uplinkcli

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/node"
)

// warnOfNewName reports a join under another name, which only a hub that does not know the store allows.
func warnOfNewName(cmd *cobra.Command, p config.Program, former, name string) {
	fmt.Fprintf(cmd.ErrOrStderr(), "%s: this machine was %q and is now %q, also for its waiting messages\n", p, former, name)
}

// skipJoin ends `join --if-new` at an edge that has a hub, and names the given choices that are not
// in force. It applies none, because that would undo the owner's later changes at each start.
// A missing --deny or --ask is an error: the hub could take what the caller means to withhold.
func skipJoin(cmd *cobra.Command, cfg *config.Config, given config.Choices) error {
	fmt.Fprintln(cmd.OutOrStdout(), "this edge has a hub already, so the token is not used")
	if cfg.HubUnknown != "" { // the edge does not link, and must still start
		return nil
	}
	file := "`link` in the configuration"
	if cfg.Joined() {
		file = filepath.Join(cfg.JetStream.StoreDir, config.LinkFile)
	}
	var warnings, missing []string
	if given.Proxy != "" && given.Proxy != cfg.Link.Proxy {
		warnings = append(warnings, "--proxy is not applied: set `proxy` in "+file)
	}
	if given.Logs != nil && *given.Logs != cfg.Link.SharesLogs() {
		warnings = append(warnings, "--logs is not applied: pass it to `edge allow`")
	}
	if given.Upgrades != nil && !slices.Equal(given.Upgrades, cfg.Link.Upgrades) {
		warnings = append(warnings, "--upgrades is not applied: pass it to `edge allow`")
	}
	cli.WriteLines(cmd.ErrOrStderr(), "edge: ", warnings)
	for _, subject := range config.ExpandDenials(given.AddTo(plan.Local{}).Deny, cfg.Uplink.Name, cfg.Uplink.NameToken) {
		if !slices.Contains(cfg.Link.Deny, subject) {
			missing = append(missing, fmt.Sprintf("--deny %q", subject))
		}
	}
	if given.Plan == plan.Ask && cfg.Link.Plan == plan.Accept {
		missing = append(missing, "--ask")
	}
	if len(missing) > 0 {
		return node.Exit(node.ExitConfig, fmt.Errorf("not in force: %s; set `deny` or `plan: ask` in %s, and reload the edge", strings.Join(missing, ", "), file))
	}
	return nil
}
