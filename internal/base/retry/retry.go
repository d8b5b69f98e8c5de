// Package retry spaces out attempts. [Backoff] computes the delays, and [Sleep] waits for them.
package retry

import (
	"context"
	"time"
)

// Backoff is a delay that doubles with each failure. It reads no clock. Zero means that nothing has
// failed, so the caller assigns 0 after a success.
type Backoff time.Duration

// Next records a failure, and returns twice the last delay within the bounds. They may differ from
// call to call. If they contradict each other, most wins.
func (b *Backoff) Next(least, most time.Duration) time.Duration {
	*b = Backoff(min(max(2*b.Last(), least), most))
	return b.Last()
}

// Last returns the delay after the latest failure, or 0.
func (b Backoff) Last() time.Duration { return time.Duration(b) }

// Pace spaces out a walk over many items that a timer or a change repeats. The pause grows with their number, so the
// walks take a fixed share of the time. With a fixed pause, n items that arrive one by one would cost n squared.
type Pace struct{ Least, PerItem, Most time.Duration }

// Pause returns the time between two walks over that many items.
func (p Pace) Pause(items int) time.Duration {
	return min(max(time.Duration(items)*p.PerItem, p.Least), p.Most)
}

// Sleep waits for d, or until ctx ends. It returns false if ctx has ended.
func Sleep(ctx context.Context, d time.Duration) bool { return SleepOrWake(ctx, d, nil) }

// SleepOrWake is [Sleep], but also returns when it receives from wake, which may be nil.
func SleepOrWake(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	select {
	case <-time.After(d):
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
