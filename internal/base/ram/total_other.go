//go:build !linux

package ram

// Total returns 0: only Linux is asked for the machine's memory.
func Total() int64 { return 0 }
