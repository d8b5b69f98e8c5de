package ram

import "golang.org/x/sys/unix"

// Total returns the machine's memory in bytes, or 0 if that is unknown.
func Total() int64 {
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) != nil {
		return 0
	}
	return int64(uint64(info.Totalram) * uint64(info.Unit)) //nolint:unconvert // of 32 bits elsewhere
}
