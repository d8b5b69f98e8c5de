package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"petiole/internal/config"
)

// Command returns the demo command of the program self. The caller adds the help texts.
func Command(self config.Program, play func(context.Context, Options) error) *cobra.Command {
	var o Options
	c := &cobra.Command{
		Use: "demo",
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			exe, err := os.Executable()
			if err != nil {
				return fmt.Errorf("find the %s program: %w", self, err)
			}
			*o.path(self), o.Out, o.Bar = exe, cmd.OutOrStdout(), term.IsTerminal(int(os.Stdout.Fd()))
			if err = play(ctx, o); errors.Is(err, context.Canceled) {
				return errors.New("interrupted")
			}
			return err
		},
	}
	other := config.Hub
	if self == config.Hub {
		other = config.Edge
	}
	c.Flags().BoolVar(&o.Keep, "keep", false, "leave the programs running at the end, until Ctrl-C")
	c.Flags().StringVar(o.path(other), other.String(), "", "the "+other.String()+" `program`")
	// Hide the program's inherited flags, which have no effect here. A usage template could do
	// that, but templates call methods by name, which makes the linker keep all methods and the
	// binary a fifth larger.
	c.SetUsageFunc(func(cmd *cobra.Command) error {
		_, err := fmt.Fprintf(cmd.OutOrStderr(), "Usage:\n  %s\n\nFlags:\n%s", cmd.UseLine(), cmd.LocalFlags().FlagUsages())
		return err
	})
	return c
}
