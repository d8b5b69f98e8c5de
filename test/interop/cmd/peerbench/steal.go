package main

import (
	"fmt"
	"os"
)

// ticks holds the machine's CPU time, and the part that its hypervisor stole.
type ticks struct{ all, stolen uint64 }

// readTicks reads the machine's CPU times from /proc/stat. It returns zeros on systems without that
// file.
func readTicks() ticks {
	stat, _ := os.ReadFile("/proc/stat")
	return parseTicks(string(stat))
}

func parseTicks(stat string) ticks {
	var user, nice, system, idle, wait, irq, softirq, steal uint64
	if _, err := fmt.Sscan(stat, new(string), &user, &nice, &system, &idle, &wait, &irq, &softirq, &steal); err != nil {
		return ticks{}
	}
	return ticks{user + nice + system + idle + wait + irq + softirq + steal, steal}
}

// stolenSince returns the percentage of CPU time that the hypervisor has taken since before.
func (t ticks) stolenSince(before ticks) float64 {
	if t.all <= before.all {
		return 0
	}
	return 100 * float64(t.stolen-before.stolen) / float64(t.all-before.all)
}
