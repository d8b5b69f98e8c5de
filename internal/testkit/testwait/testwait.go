// Package testwait bounds the waits of all tests.
package testwait

import (
	"testing"
	"time"
)

// Patience is how long a test waits for something that must happen. Even a busy machine needs far
// less, so no test depends on the exact value.
const Patience = time.Minute

// Until polls a condition that nothing signals, and fails the test after [Patience].
func Until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(Patience); !ok(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%s: not within %v", what, Patience)
		}
	}
}
