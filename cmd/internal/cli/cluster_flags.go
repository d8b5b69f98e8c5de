package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"petiole/internal/config"
	"petiole/node"
)

// addClusterFlags defines nats-server's cluster flags. An edge hides and refuses them.
func (f *Flags) addClusterFlags(root *cobra.Command) {
	for _, flag := range config.ClusterFlags {
		if flag.Bool {
			root.Flags().Bool(flag.Name, false, flag.Usage)
		} else {
			root.Flags().String(flag.Name, "", flag.Usage)
		}
		root.Flags().Lookup(flag.Name).Hidden = f.kind() != config.Hub
	}
}

// applyClusterFlags overrides cfg with the cluster flags that were given.
func (f *Flags) applyClusterFlags(cmd *cobra.Command, cfg *config.Config) error {
	for _, flag := range config.ClusterFlags {
		if !cmd.Flags().Changed(flag.Name) {
			continue
		}
		if f.kind() != config.Hub {
			return fmt.Errorf("--%s: only hubs form clusters; `%s join` links an edge to one", flag.Name, node.CommandName(config.Edge))
		}
		if err := flag.Apply(cfg, cmd.Flags().Lookup(flag.Name).Value.String()); err != nil {
			return err
		}
	}
	return nil
}
