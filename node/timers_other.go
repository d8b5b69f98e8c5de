//go:build !linux

package node

// relaxTimers does nothing: only Linux has a timer slack.
func relaxTimers() {}
