//go:build !unix

package multiraft

import "time"

func cpuTime() time.Duration { return 0 }
