//go:build !windows

package cli

import "github.com/spf13/cobra"

// serviceCommands returns nil: only Windows needs service commands.
func serviceCommands(*Flags) []*cobra.Command { return nil }
