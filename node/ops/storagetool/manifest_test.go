package storagetool

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/klauspost/compress/zstd"
)

func TestRestoreRefusesLargeClaimsInLittleMemory(t *testing.T) {
	head := backupHead{Petiole: headText, Format: backupFormat}
	head.CRC32C = head.sum()
	add := func(w *tar.Writer, name, data string) {
		must(0, w.WriteHeader(&tar.Header{Name: name, Size: int64(len(data))}))
		must(io.WriteString(w, data))
	}
	manifest := func(begin, repeated, end string) func(*tar.Writer) {
		return func(w *tar.Writer) { add(w, manifestName, begin+strings.Repeat(repeated, 16<<20/len(repeated))+end) }
	}
	for name, c := range map[string]struct {
		write func(*tar.Writer)
		want  error
	}{
		"many entries": {manifest(`{"format":1,"files":[`, "{},", "{}]}"), ErrBadBackup},
		"long entry":   {manifest(`{"format":1,"files":[{"name":"`, "x", `"}]}`), ErrBadBackup},
		"long list":    {manifest(`{"format":1,"behind":[`, `"",`, `""]}`), ErrBadBackup},
		"many keys":    {manifest(`{"format":1,`, `"a":0,`, `"files":[]}`), ErrBadBackup},
		"long name":    {func(w *tar.Writer) { add(w, storePrefix+strings.Repeat("x", maxName+1), "") }, ErrBadBackup},
		"deep names": {func(w *tar.Writer) {
			for i := range 20 {
				add(w, fmt.Sprint(storePrefix, i, strings.Repeat("/x", 2000)), "")
			}
			must(0, w.WriteHeader(&tar.Header{Name: storePrefix + "unreached", Size: 1 << 60}))
		}, ErrBadBackup},
		"large file": {func(w *tar.Writer) { must(0, w.WriteHeader(&tar.Header{Name: storePrefix + "meta.db", Size: 1 << 60})) }, syscall.ENOSPC},
	} {
		file, parent := must(os.Create(filepath.Join(t.TempDir(), "bad"))), t.TempDir()
		z := must(zstd.NewWriter(file, zstd.WithEncoderLevel(zstd.SpeedFastest)))
		w := tar.NewWriter(z)
		add(w, headName, string(must(json.Marshal(head))))
		c.write(w)
		must(0, errors.Join(z.Close(), file.Close()))

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Restore(t.Context(), file.Name(), filepath.Join(parent, "store"), RestoreOptions{})
		runtime.ReadMemStats(&after)
		if !errors.Is(err, c.want) || len(err.Error()) > 1000 || len(must(os.ReadDir(parent))) > 0 {
			t.Errorf("%s: got %.300v, want %v and nothing left", name, err, c.want)
		}
		if used := after.TotalAlloc - before.TotalAlloc; used > 32<<20 {
			t.Errorf("%s took %d MiB", name, used>>20)
		}
	}
}
