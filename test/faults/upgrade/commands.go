//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"petiole/test/faults/rig"
)

// script has commands that change plans, pauses and periods.
var script = []string{
	"invite a --export pos.>=SALES --prefix {name} --keep 1w",
	"invite b --export pos.>=SALES --down cmd.>",
	"invite c --export t.>=T --reduce every=1h",
	"invite d --export pos.>=SALES --expect 1h",
	"edges set a --export u.>=U --duplicate-window 48h",
	"edges set a --linger 1s --dry-run",
	"edges pause a --until 2100-01-01 --close holiday",
	"fleet apply FILE --yes --force",
	"fleet undo --yes --force",
}

const fleetFile = `export_defaults { origin: true, keep: "7d" }
groups: [{ edges: [a], exports: [{ subjects: "pos.>", to: SALES, prefix: "{name}" }] }]`

// runCommands gives each release's hub the script through the other's command line.
func runCommands(ctx context.Context, s setup) error {
	file, err := rig.WriteFile(s.dir, "fleet.conf", fleetFile)
	if err != nil {
		return err
	}
	for i, pair := range [][2]rig.Programs{{s.old, s.now}, {s.now, s.old}} {
		site := &rig.Site{Dir: filepath.Join(s.dir, fmt.Sprint(i)), Programs: pair[0]}
		defer site.Close()
		if err := errors.Join(os.Mkdir(site.Dir, 0o755), site.Prepare(), site.StartHub()); err != nil {
			return err
		}
		site.Programs = pair[1]
		for _, line := range script {
			if _, err := site.HubCommand(ctx, strings.Fields(strings.Replace(line, "FILE", file, 1))...); err != nil {
				return withLogs(fmt.Errorf("%s: %w", line, err), site)
			}
		}
	}
	return nil
}
