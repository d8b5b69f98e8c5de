package storagetool

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"petiole/internal/jetstream/catalog"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// A killed process may leave new stream files that were never synced (drafts). They must not count
// as damage, whether the log has the stream's creation record (group 2) or not (group 3).
func TestKilledWithDrafts(t *testing.T) {
	dir := fill(t, nil)
	for _, g := range []storage.GroupID{2, 3} {
		files := filepath.Join(dir, "streams", catalog.GroupDir(g))
		if err := errors.Join(os.RemoveAll(files), must(msgstore.Open(files, msgstore.Options{Draft: true})).Close()); err != nil {
			t.Fatal(err)
		}
	}
	s := open(t, dir)
	backup, restored := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	must(s.Backup(t.Context(), backup, BackupOptions{Directory: true}))
	must(Restore(t.Context(), backup, restored, RestoreOptions{}))
	for _, s := range []*Store{s, open(t, restored)} {
		if damage := must(s.Verify()).Damage; len(damage) > 0 {
			t.Errorf("verify: %+v", damage)
		}
		if damage := must(s.Stat()).Damage; len(damage) > 0 {
			t.Errorf("stat: %q", damage)
		}
		if damage := must(s.Positions()).Damage; len(damage) > 0 {
			t.Errorf("positions: %q", damage)
		}
		if done := must(s.Salvage(t.Context(), SalvageOptions{})); len(done) > 0 {
			t.Errorf("salvage: %+v", done)
		}
		must(s.Compact(t.Context(), CompactOptions{All: true}))
		if _, err := s.Move("$G", "A", ""); !errors.Is(err, ErrUnsettled) {
			t.Errorf("move: %v", err)
		}
	}
}
