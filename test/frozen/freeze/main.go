//go:build linux

// Freeze makes the frozen stores of one release, with that release's programs. It needs PostgreSQL.
//
//	go run ./test/frozen/freeze -release 9 -out testdata/stores/0.9.zip
//
// Without -edge and -hub it builds this checkout. When a release stores something new, teach it to company.go first.
package main

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"petiole/test/faults/rig"
	"petiole/test/frozen"
)

// The minor number of the first release that has each ability.
const (
	sinceInvitations = 2 // and clusters
	sincePlans       = 3 // and imports, mirrors, counters and MQTT
	sinceRules       = 4 // and compression and sinks
	sinceIncrease    = 5 // and duplicate_window
	sinceSites       = 6 // and deduplicate
	sinceRemember    = 8
	sinceDefaults    = 9 // the sixth rules of replay
)

func main() { rig.Main("freeze", run) }

func run(ctx context.Context, args []string) error {
	cmd := rig.NewCommand("freeze")
	release := cmd.Int("release", 0, "the minor `number` of the programs' release")
	out := cmd.String("out", "", "the `file` to write")
	if err := cmd.Parse(args); err != nil {
		return err
	}
	if *release < 1 || *out == "" {
		return errors.New("give -release and -out")
	}
	cmd.NeedsHub, cmd.Timeout = true, 10*time.Minute
	return cmd.Work(ctx, func(ctx context.Context, dir string, p rig.Programs) error {
		c := &company{Dir: filepath.Join(dir, "company"), Programs: p, release: *release}
		defer c.Close()
		if err := c.fill(ctx); err != nil {
			return fmt.Errorf("%w%s", err, c.Logs())
		}
		return c.pack(*out)
	})
}

// pack writes the company's directory into an archive, without its logs and sockets.
func (c *company) pack(file string) error {
	for _, pattern := range []string{"*.log", "*/*.sock"} {
		names, _ := filepath.Glob(filepath.Join(c.Dir, pattern)) // the pattern is valid
		for _, name := range names {
			if err := os.Remove(name); err != nil {
				return err
			}
		}
	}
	answers, err := json.MarshalIndent(c.Answers, "", " ")
	if err != nil {
		return err
	}
	if err := c.write(frozen.AnswersFile, string(answers)); err != nil {
		return err
	}
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	if err := errors.Join(w.AddFS(os.DirFS(c.Dir)), w.Close()); err != nil {
		return err
	}
	return os.WriteFile(file, archive.Bytes(), 0o644)
}
