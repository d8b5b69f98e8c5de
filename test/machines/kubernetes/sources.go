//go:build linux

package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"petiole/test/faults/rig"
	"petiole/test/machines/steps"
)

// source is a version of the repository. The values are its names in the working directory.
type source string

const (
	current source = "current"
	former  source = "former" // the last release
)

// Helm's flags for files of values.
const (
	manualValues = "--values manual.yaml" // the example of docs/reference/kubernetes.md
	tlsValues    = "--values current/test/machines/kubernetes/testdata/tls.yaml"
)

// writeSources puts both sources and the manual's values into dir.
func writeSources(ctx context.Context, dir string) error {
	root, err := rig.ModuleRoot()
	if err != nil {
		return err
	}
	manual, err := os.ReadFile(filepath.Join(root, "docs/reference/kubernetes.md"))
	if err != nil {
		return err
	}
	_, values, _ := strings.Cut(string(manual), "```yaml\n")
	values, _, _ = strings.Cut(values, "```")
	_, err = rig.WriteFile(dir, "manual.yaml", values)
	return errors.Join(err, os.Symlink(root, current.in(dir)), rig.Unpack(ctx, steps.FormerCommit, former.in(dir)))
}

func (s source) in(dir string) string { return filepath.Join(dir, string(s)) }
