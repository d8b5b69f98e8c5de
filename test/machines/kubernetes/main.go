//go:build linux

// Command kubernetes tries the Helm chart on real Kubernetes. "kubernetes apiserver" needs only a
// control plane, and "kubernetes kubelet" runs the pods in QEMU. ../README.md lists their cases.
package main

import (
	"context"
	"errors"
	"flag"
	"maps"
	"os"
	"slices"
	"time"

	"petiole/test/faults/rig"
	"petiole/test/machines/steps"
)

// dirVariable passes the working directory to the process in the network namespace.
const dirVariable = "PETIOLE_KUBERNETES_DIR"

type step = steps.Action

// suite is one of the program's two commands.
type suite struct {
	cases   []string
	prepare func(ctx context.Context, dir string) error // may use the network
	run     func(ctx context.Context, sh shell, t tools, cases []string) error
}

var suites = map[string]suite{
	"apiserver": {slices.Sorted(maps.Keys(helmCases)), writeSources, runAPIServer},
	"kubelet":   {slices.Sorted(maps.Keys(kubeletCases)), prepareKubelet, runKubelet},
}

func main() { rig.Main("kubernetes", run) }

func run(ctx context.Context, args []string) (err error) {
	if len(args) == 0 || suites[args[0]].run == nil {
		return errors.New("usage: kubernetes apiserver|kubelet [-cases NAMES] [-dir DIRECTORY]")
	}
	if os.Geteuid() != 0 {
		return errors.New("a network namespace needs root: run this with sudo")
	}
	s := suites[args[0]]
	var cases []string
	c := rig.Command{FlagSet: flag.NewFlagSet(args[0], flag.ContinueOnError)}
	c.Choice(&cases, "cases", s.cases, "what to try")
	c.StringVar(&c.Dir, "dir", "", "new `directory` for disks and logs; kept (default: a temporary one, removed)")
	if err := c.Parse(args[1:]); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Hour)
	defer cancel()
	t, err := installTools(ctx)
	if err != nil {
		return err
	}
	dir := os.Getenv(dirVariable)
	if dir == "" {
		var remove func(*error)
		if dir, remove, err = rig.WorkDir(c.Dir, "kubernetes-"); err != nil {
			return err
		}
		defer remove(&err)
		if err := errors.Join(s.prepare(ctx, dir), os.Setenv(dirVariable, dir)); err != nil {
			return err
		}
	}
	if inside, err := rig.InNamespace(ctx, true); !inside {
		return err
	}
	return s.run(ctx, newShell(dir).using(t.kubernetes), t, cases)
}

// named prints how long its steps took, and adds the name to their error.
func named(name string, list ...step) step {
	return func(ctx context.Context) error {
		return rig.Cases("kubernetes", []string{name}, func(string) error { return steps.Do(ctx, list...) })
	}
}
