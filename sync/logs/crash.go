package logs

import (
	"cmp"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"
	"time"

	"petiole/internal/fleet"
	"petiole/storage/vfs"
)

// maxStack leaves room in a batch for a crash's first line.
const maxStack = MaxBatch - 2*maxLine

const (
	crashMessage = "the program has crashed"
	endMessage   = "the program has ended with an error"
)

// CrashedVersion returns the version that a line of [fleet.LevelCrash] names, or "".
func CrashedVersion(l fleet.LogLine) string {
	_, rest, found := strings.Cut(l.Text, " version=")
	if words := strings.Fields(rest); found && len(words) > 0 {
		return cut(words[0], 64)
	}
	return ""
}

// catchCrashes makes the runtime append its report to the crash file. The file's first line names the
// version, because after a rollback another one reads it.
func (f *files) catchCrashes(version string) error {
	path := filepath.Join(f.dir, crashFile)
	os.Remove(path)
	file, err := vfs.Create(path)
	if err != nil {
		return err
	}
	defer file.Close() // the runtime has its own descriptor
	if _, err := file.WriteString(version + "\n"); err != nil {
		return err
	}
	f.catching = true
	return debug.SetCrashOutput(file, debug.CrashOptions{})
}

// lastCrash returns the crash that ended the previous run, if there was one.
func (f *files) lastCrash() (entry, bool) {
	file, err := os.Open(filepath.Join(f.dir, crashFile))
	if err != nil {
		return entry{}, false
	}
	defer file.Close()
	text, _ := io.ReadAll(io.LimitReader(file, 1<<20)) // a part is better than nothing
	version, report, _ := strings.Cut(string(text), "\n")
	info, err := file.Stat()
	if err != nil || report == "" {
		return entry{}, false
	}
	return parseCrash(info.ModTime(), cut(version, 64), report), true
}

// parseCrash splits the runtime's report into the reason, which may hold any text, and the stack.
// The stack keeps only goroutines, functions and positions: arguments and registers may hold secrets.
func parseCrash(at time.Time, version, report string) entry {
	goroutine := regexp.MustCompile(`(?m)^(goroutine \d+ )[^\[\n]*(\[[\w ,.()]*)`)
	call := regexp.MustCompile(`(?m)^(?:(\S+)\([^()\n]*\)|(created by \S+).*)\n(\t.+?:\d+)`)
	starts := append(goroutine.FindAllStringIndex(report, -1), []int{len(report)})
	var stack strings.Builder
	reason, firstCalls := strings.TrimSpace(report[:starts[0][0]]), ""
	for i := 1; i < len(starts) && stack.Len() <= maxStack; i++ {
		part, calls := report[starts[i-1][0]:starts[i][0]], ""
		for _, m := range call.FindAllStringSubmatch(part, -1) {
			if name := m[1] + m[2]; i == 1 || !strings.HasPrefix(strings.TrimPrefix(name, "created by "), "runtime.") {
				calls += name + "\n" + m[3] + "\n"
			}
		}
		if calls != "" { // after a hang, the runtime's idle goroutines would fill the room
			firstCalls = cmp.Or(firstCalls, calls)
			m := goroutine.FindStringSubmatch(part)
			stack.WriteString(m[1] + m[2] + "]:\n" + calls)
		}
	}
	e := newEntry(at, fleet.LevelCrash, crashMessage, versionAttr(version), textAttr("reason", reason))
	e.Stack, e.Fatal = cut(strings.TrimSpace(stack.String()), maxStack), fingerprint(version, reason, firstCalls)
	return e
}
