// Package ram tells how much memory the machine has, and how much of it this process may use.
package ram

import (
	"io/fs"
	"math"
	"os"
	"path"
	"runtime/debug"
	"strconv"
	"strings"
)

// Limit returns the least of the machine's memory, the limits of the process's control groups, and
// GOMEMLIMIT, in bytes. It returns [math.MaxInt64] if none is known.
func Limit() int64 {
	limit := min(groupLimit(os.DirFS("/")), debug.SetMemoryLimit(-1))
	if total := Total(); total > 0 {
		return min(limit, total)
	}
	return limit
}

// groupLimit returns the lowest limit of the process's control group and of those above it. A container
// sees its own group as the top one.
func groupLimit(root fs.FS) int64 {
	limit := int64(math.MaxInt64)
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // only Linux has them
	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controller, group, _ := strings.Cut(rest, ":")
		for group = path.Join("/", group); ; group = path.Dir(group) {
			for _, name := range limitFiles[controller] {
				text, _ := fs.ReadFile(root, path.Join("sys/fs/cgroup", controller, group, name))
				if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil { // otherwise it is absent, or "max"
					limit = min(limit, n)
				}
			}
			if group == "/" {
				break
			}
		}
	}
	return limit
}

// limitFiles names a group's files by its controller. That is empty in version 2 of control groups.
var limitFiles = map[string][]string{"": {"memory.max", "memory.high"}, "memory": {"memory.limit_in_bytes"}}
