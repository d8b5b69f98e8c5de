//go:build !windows

package cli

import "github.com/spf13/cobra"

// serviceCommands are for service managers that start no program as anybody does.
func serviceCommands(*Flags) []*cobra.Command { return nil }
