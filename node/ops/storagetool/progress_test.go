package storagetool

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Each step counts up to its total.
func TestProgress(t *testing.T) {
	var steps []Step // the last report of each
	follow := func(s Step) {
		if len(steps) == 0 || s.Total == 0 {
			steps = append(steps, s)
		}
		last := &steps[len(steps)-1]
		if s.Name != last.Name || s.Done < last.Done {
			t.Errorf("%+v follows %+v", s, *last)
		}
		*last = s
	}
	s, backup := open(t, fill(t, nil)), filepath.Join(t.TempDir(), "backup")
	s.Progress = follow
	must(s.Backup(t.Context(), backup, BackupOptions{Progress: follow}))
	must(Restore(t.Context(), backup, t.TempDir(), RestoreOptions{Progress: follow}))
	must(s.Compact(t.Context(), CompactOptions{All: true}))
	var verbs []string
	for _, step := range steps {
		if step.Done != step.Total {
			t.Errorf("a step ends at %+v", step)
		}
		if step.Total > 0 {
			verbs = append(verbs, strings.Fields(step.Name)[0])
		}
	}
	if got, want := strings.Join(slices.Compact(verbs), " "), "verifying copying checking unpacking verifying compacting"; got != want {
		t.Errorf("steps: %s, want %s", got, want)
	}
}

// An interrupt does not wait for the end of a file, blames no backup, and leaves nothing.
func TestInterruptWithinFile(t *testing.T) {
	s, backup := open(t, fill(t, nil)), filepath.Join(t.TempDir(), "backup")
	must(s.Backup(t.Context(), backup, BackupOptions{}))
	for _, name := range []string{"copying", "checking the backup", "unpacking"} {
		ctx, cancel := context.WithCancel(t.Context())
		interrupt := func(step Step) {
			if ctx.Err() != nil {
				t.Errorf("%s goes on: %+v", name, step)
			} else if step.Name == name && step.Done > 0 {
				cancel()
			}
		}
		dir := t.TempDir()
		var err error
		if to := filepath.Join(dir, "new"); name == "copying" {
			_, err = s.Backup(ctx, to, BackupOptions{Progress: interrupt})
		} else {
			_, err = Restore(ctx, backup, to, RestoreOptions{Progress: interrupt})
		}
		cancel()
		if left := must(os.ReadDir(dir)); !errors.Is(err, context.Canceled) || errors.Is(err, ErrBadBackup) || len(left) > 0 {
			t.Errorf("%s: %v, and left %v", name, err, left)
		}
	}
}
