package jetstream

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A request that needs room ends the compaction in the background, and waits until that has cleaned up.
func TestUrgentCompactionGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l compactionLock
		ctx, unlock := l.background(context.Background())
		go func() {
			<-ctx.Done()
			time.Sleep(time.Second)
			unlock()
		}()
		begin := time.Now()
		l.interrupt()
		if waited := time.Since(begin); waited != time.Second {
			t.Errorf("waited %v", waited)
		}
		next, unlockNext := l.background(context.Background())
		defer unlockNext()
		if next.Err() != nil {
			t.Error("the next compaction has ended too")
		}
	})
}
