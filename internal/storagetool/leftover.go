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

// Leftover is the temporary file or directory of a killed backup or restore. It is never mistaken
// for a backup or a store. It looks the same as that of a running one, so it is never removed
// automatically.
type Leftover struct {
	Path string
	Of   string // the intended destination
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
	// Restore unpacks inside path if that is a mount point.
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
