package node

import "runtime/debug"

// Version is the release. The linker may set another. An edge takes only upgrades to a higher version,
// so raise it with each release. [Commit] tells builds of one version apart.
var Version = "0.10.0"

// Commit returns the revision that the program was built from, if known.
func Commit() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" && len(s.Value) >= 12 {
			return s.Value[:12]
		}
	}
	return ""
}
