package storagetool

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// The temporary name of an unfinished backup or restore contains one of these strings.
const (
	partialMark   = ".partial-"
	restoringMark = ".restoring-"
)

// Leftover is the temporary file or directory of a backup or restore that was killed. It is never
// mistaken for a backup or a store. It is never removed automatically either, because a backup or
// restore that is still running has a temporary file that looks the same.
type Leftover struct {
	Path string
	Of   string // the path that the backup or restore was meant to create
}

func (l Leftover) String() string {
	return fmt.Sprintf("%s is what a command that was killed while it made %s has left; remove it, unless the command still runs", l.Path, l.Of)
}

// Leftovers returns the leftovers of killed backups and restores whose destination was path.
func Leftovers(path string) (found []Leftover) {
	path = abs(path)
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real // Restore follows symbolic links too, so its leftovers are at the target
	}
	// If path is a mount point, Restore unpacks inside it, so look there as well as in its parent.
	for _, dir := range []string{filepath.Dir(path), path} {
		entries, _ := os.ReadDir(dir) // best effort: an error only means that no leftovers are listed
		for _, e := range entries {
			rest, ok := strings.CutPrefix(e.Name(), filepath.Base(path))
			if ok && (strings.HasPrefix(rest, partialMark) || strings.HasPrefix(rest, restoringMark)) {
				found = append(found, Leftover{Path: filepath.Join(dir, e.Name()), Of: path})
			}
		}
	}
	return found
}
