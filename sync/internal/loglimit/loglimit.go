// Package loglimit limits how often a recurring failure is logged.
package loglimit

import "time"

// Repeat is the interval at which a lasting failure is logged again.
const Repeat = time.Hour

// Limiter allows one log line per kind of failure per [Repeat], even if the error texts differ. An
// edge device may be offline for weeks, and its log may be on an SD card.
type Limiter map[string]time.Time // when each kind was last logged

// Allow reports whether a failure of that kind should be logged now.
func (t Limiter) Allow(kind string, now time.Time) bool {
	if last, ok := t[kind]; ok && now.Sub(last) < Repeat {
		return false
	}
	t[kind] = now
	return true
}
