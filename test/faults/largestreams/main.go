//go:build linux

// Command largestreams checks that the work on a stream of gigabytes follows what is asked, and not the
// stream's size. It judges bytes and processor time. With -report it judges nothing, so that it can
// print the figures of a release. Its directory must be on a disk.
package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"petiole/test/faults/rig"
)

func main() { rig.Main("large", run) }

var cases = map[string]func(*bench, context.Context) error{
	"stream":   (*bench).stream,
	"age":      (*bench).lateAge,
	"bytes":    (*bench).lateBytes,
	"replica":  (*bench).replica,
	"subject":  (*bench).purgeSubjects,
	"turnover": (*bench).turnover,
	"wear":     (*bench).wear,
}

const megabyte = 1_000_000

// bench is one case's settings, and the limits that it has missed.
type bench struct {
	rig.Programs
	dir        string // empty at first, and removed if the case passes
	megabytes  int    // the stream's size
	natsServer string
	report     bool
	missed     error
}

func run(ctx context.Context, args []string) error {
	var settings bench
	var names []string
	c := rig.NewCommand("large")
	c.Choice(&names, "cases", slices.Sorted(maps.Keys(cases)), "what to measure")
	c.IntVar(&settings.megabytes, "megabytes", 1000, "the stream's size")
	c.BoolVar(&settings.report, "report", false, "print the figures, and pass whatever they are")
	c.StringVar(&settings.natsServer, "nats-server", "", "a nats-server `program` whose wear is measured too")
	if err := c.Parse(args); err != nil {
		return err
	}
	c.NeedsHub, c.Mounts, c.Timeout = true, slices.Contains(names, "wear"), time.Hour
	return c.Work(ctx, func(ctx context.Context, dir string, p rig.Programs) error {
		return rig.Cases("large", names, func(name string) error {
			b := settings
			b.Programs, b.dir = p, filepath.Join(dir, "case-"+name)
			if err := os.Mkdir(b.dir, 0o755); err != nil {
				return err
			}
			if err := cases[name](&b, ctx); err != nil || b.missed != nil {
				return errors.Join(err, b.missed)
			}
			return os.RemoveAll(b.dir)
		})
	})
}

// limit prints a figure. If that is above most, the case goes on, and fails at its end.
func (b *bench) limit(what string, got, most float64, unit string) {
	line := fmt.Sprintf("%s: %.1f %s (limit %.1f)", what, got, unit, most)
	fmt.Println("  " + line)
	if got > most && !b.report {
		b.missed = errors.Join(b.missed, errors.New(line))
	}
}
