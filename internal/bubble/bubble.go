// Package bubble runs tests that use nats.go under testing/synctest.
package bubble

import (
	"runtime"
	"testing"
	"testing/synctest"
)

// Test is [synctest.Test] for a test that is not parallel. nats.go pools its timers, and the
// process dies if a timer moves into or out of a bubble. So Test empties the pools before and
// after.
func Test(t *testing.T, test func(*testing.T)) {
	t.Helper()
	emptyPools()
	defer emptyPools()
	synctest.Test(t, test)
}

// emptyPools empties every sync.Pool, which takes two collections.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}
