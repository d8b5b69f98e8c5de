//go:build linux

package rig

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Main is the main function of a rig, which is a fault-testing program. It calls run with the
// command-line arguments, and a signal cancels the run.
func Main(name string, run func(ctx context.Context, args []string) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, name+":", err)
		os.Exit(1)
	}
}

// Command is the command line of a rig. It has the flags that all rigs share: -edge, -hub, -dir and
// -timeout. A rig adds its own flags, and then calls Parse and Work.
type Command struct {
	*flag.FlagSet
	Programs // the paths given with -edge and -hub; Work builds a program whose path is missing
	// NeedsHub says that the rig needs the hub program. Tags are the build tags of its edge. Both
	// may be changed until Work is called.
	NeedsHub bool
	Tags     []string
	Mounts   bool          // the rig mounts something
	Networks bool          // the rig makes network interfaces
	Timeout  time.Duration // time limit for the whole run, unless -timeout is given
	Dir      string        // the working directory given with -dir
	timeout  time.Duration
}

// NewCommand returns the command line of the rig of that name.
func NewCommand(name string) *Command {
	c := &Command{FlagSet: flag.NewFlagSet(name, flag.ContinueOnError), Timeout: 15 * time.Minute}
	c.StringVar(&c.Edge, "edge", "", "edge binary (default: built from this repository)")
	c.StringVar(&c.Hub, "hub", "", "hub binary (default: built from this repository, if one is needed)")
	c.StringVar(&c.Dir, "dir", "", "directory for stores, images and logs; kept (default: a temporary one, removed)")
	c.DurationVar(&c.timeout, "timeout", 0, "bound for the whole run (default: by what there is to do)")
	return c
}

// Choice adds a flag whose value is a comma-separated subset of the names in all. By default all
// names are selected.
func (c *Command) Choice(p *[]string, name string, all []string, usage string) {
	*p = all
	c.Func(name, fmt.Sprintf("%s: `names` with commas (default: %s)", usage, strings.Join(all, ",")), func(s string) error {
		*p = strings.Split(s, ",")
		for _, one := range *p {
			if !slices.Contains(all, one) {
				return fmt.Errorf("there is no %q, only %s", one, strings.Join(all, ", "))
			}
		}
		return nil
	})
}

// Work calls fn with the working directory and the programs under test. It cancels fn's context
// when the run's time limit expires. It keeps the directory if fn fails.
func (c *Command) Work(ctx context.Context, fn func(ctx context.Context, dir string, p Programs) error) (err error) {
	if c.Mounts || c.Networks {
		if inside, err := InNamespace(ctx, c.Networks); !inside {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.timeout, c.Timeout))
	defer cancel()
	dir, remove, err := WorkDir(c.Dir, c.Name()+"-")
	if err != nil {
		return err
	}
	defer remove(&err)
	p := c.Programs
	built := filepath.Join(dir, "programs") // a rig may name its own directories hub or edge
	if err := p.Missing(ctx, built, c.NeedsHub, c.Tags...); err != nil {
		return err
	}
	return fn(ctx, dir, p)
}

// Cases runs the cases of a rig one after another, and prints how long each took. It stops at the
// first case that fails.
func Cases(rig string, names []string, run func(name string) error) error {
	for _, name := range names {
		begun := time.Now()
		if err := run(name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		fmt.Printf("%s: %s passed in %v\n", rig, name, time.Since(begun).Round(100*time.Millisecond))
	}
	return nil
}
