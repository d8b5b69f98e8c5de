//go:build !linux

package app

// relaxTimers does nothing: only Linux has a timer slack.
func relaxTimers() {}
