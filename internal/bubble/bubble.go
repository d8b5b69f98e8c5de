// Package bubble runs tests that use nats.go under testing/synctest.
package bubble

import (
	"bytes"
	"io"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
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

// Object returns the content for an object store's Put, which must not be empty. Put starts a
// goroutine that never ends if Put returns before it has begun to run, and synctest then reports a
// deadlock. So the reader lets all other goroutines block before it reports its end.
func Object[T string | []byte](content T) io.Reader {
	return io.MultiReader(bytes.NewReader([]byte(content)), pause{})
}

type pause struct{}

func (pause) Read([]byte) (int, error) {
	time.Sleep(time.Nanosecond)
	return 0, io.EOF
}
