// Package loglimit limits how often a recurring failure is logged.
package loglimit

import "time"

// Repeat is after how long trouble that goes on is logged again.
const Repeat = time.Hour

// Limiter decides what is logged of failures that come again and again: one line for
// each kind when it begins, and one an hour, whatever the errors say. A gateway may be
// without its hub for weeks, and its log on an SD card.
type Limiter map[string]time.Time // when the kind was logged

// Allow reports whether a failure of that kind is to be logged.
func (t Limiter) Allow(kind string, now time.Time) bool {
	if last, ok := t[kind]; ok && now.Sub(last) < Repeat {
		return false
	}
	t[kind] = now
	return true
}
