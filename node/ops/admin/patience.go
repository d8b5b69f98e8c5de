package admin

import (
	"context"
	"time"
)

// StallLimit is how long a command may work without a sign of progress.
const StallLimit = 2 * time.Minute

type patienceKey struct{}

// WithPatience is like [context.WithTimeout], but each [Progress] restarts the timeout. When that expires,
// [context.Cause] is [context.DeadlineExceeded].
func WithPatience(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(timeout, func() { cancel(context.DeadlineExceeded) })
	restart := func() { timer.Reset(timeout) }
	return context.WithValue(ctx, patienceKey{}, restart), func() {
		timer.Stop()
		cancel(nil)
	}
}

// Progress restarts the timeout of [WithPatience], if ctx has one. A [Command] that may work for longer than
// [StallLimit] calls it after each step, which keeps its caller waiting.
func Progress(ctx context.Context) {
	if restart, ok := ctx.Value(patienceKey{}).(func()); ok {
		restart()
	}
}
