package retry_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/base/retry"
)

func TestBackoffDoublesWithinItsBounds(t *testing.T) {
	var b retry.Backoff
	for i, c := range []struct{ least, most, want time.Duration }{
		{5, 30, 5},
		{5, 30, 10},
		{5, 30, 20},
		{5, 30, 30},
		{5, 30, 30},
		{5, 8, 8},
		{5, 30, 16},
		{50, 99, 50},
		{50, 40, 40},
	} {
		if got := b.Next(c.least, c.most); got != c.want || b.Last() != c.want {
			t.Errorf("failure %d: Next is %v and Last %v, want %v", i, got, b.Last(), c.want)
		}
	}
}

func TestSleepEndsAtTheFirstEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		began, wake := time.Now(), make(chan struct{})
		time.AfterFunc(2*time.Second, func() { close(wake) })
		check := func(event string, got, want bool, at time.Duration) {
			if got != want || time.Since(began) != at {
				t.Errorf("%s: %v after %v, want %v after %v", event, got, time.Since(began), want, at)
			}
		}
		check("the delay", retry.Sleep(ctx, time.Second), true, time.Second)
		check("the wake-up", retry.SleepOrWake(ctx, time.Hour, wake), true, 2*time.Second)
		check("the context", retry.Sleep(ctx, time.Hour), false, 3*time.Second)
		check("all at once", retry.SleepOrWake(ctx, 0, wake), false, 3*time.Second)
	})
}

func TestPaceGrowsWithinItsBounds(t *testing.T) {
	p := retry.Pace{Least: 20, PerItem: 2, Most: 50}
	for items, want := range map[int]time.Duration{0: 20, 10: 20, 15: 30, 25: 50, 1000: 50} {
		if got := p.Pause(items); got != want {
			t.Errorf("%d items get a pause of %d, want %d", items, got, want)
		}
	}
}
