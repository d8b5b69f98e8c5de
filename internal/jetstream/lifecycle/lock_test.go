package lifecycle

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimePassesUnderLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Lock
		var holders sync.WaitGroup
		begin := time.Now()
		for range 3 {
			holders.Go(func() {
				l.Lock()
				defer l.Unlock()
				time.Sleep(time.Second)
			})
		}
		holders.Wait()
		if took := time.Since(begin); took != 3*time.Second {
			t.Errorf("three turns of a second took %v", took)
		}
	})
}
