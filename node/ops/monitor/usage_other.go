//go:build !linux

package monitor

import (
	"runtime"
	"time"
)

// processUsage returns the memory that the Go runtime holds. The CPU time is unknown on this
// platform.
func processUsage() (mem int64, cpu time.Duration) {
	var st runtime.MemStats
	runtime.ReadMemStats(&st)
	return int64(st.Sys - st.HeapReleased), 0
}
