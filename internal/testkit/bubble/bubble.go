// Package bubble runs tests that use nats.go under testing/synctest.
package bubble

import (
	"bytes"
	"io"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/effort"
)

// Test is [synctest.Test] for a test that is not parallel. nats.go pools its timers, and the
// process dies if a timer moves into or out of a bubble. So Test empties the pools before and
// after.
//
// The quick form runs on one processor, because waking others at each step of simulated time costs a fifth more.
func Test(t *testing.T, test func(*testing.T)) {
	t.Helper()
	if !effort.Full() && !effort.Idle() {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
		defer debug.SetGCPercent(debug.SetGCPercent(300))
	}
	emptyPools()
	defer emptyPools()
	synctest.Test(t, test)
}

// emptyPools empties every sync.Pool, which takes two collections.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

// Object returns a reader of content, which must not be empty, for the Put of a nats.go object
// store. Put starts a goroutine that never ends if Put returns before that goroutine has begun to
// run, and synctest then reports a deadlock. So the reader waits until all other goroutines are
// blocked before it returns io.EOF.
func Object[T string | []byte](content T) io.Reader {
	return io.MultiReader(bytes.NewReader([]byte(content)), pause{})
}

type pause struct{}

func (pause) Read([]byte) (int, error) {
	time.Sleep(time.Nanosecond)
	return 0, io.EOF
}
