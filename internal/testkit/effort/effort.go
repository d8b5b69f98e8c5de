// Package effort tells a test how much to do. A plain `go test` is quick, and passes on a busy
// machine. Two environment variables ask for more:
//
//	PETIOLE_FULL=1  long tests, whole tables and further seeds; .ci/full sets it
//	PETIOLE_IDLE=1  limits on real time and on the heap; .ci/measure sets it
//
// They are no flags, because `go test ./...` fails in each package that does not know a flag.
// Give -count=1 with them: Go's cache of results misses a variable that sets a flag's default.
package effort

import (
	"os"
	"testing"
)

// FullEnv is the variable that selects the full form of all tests.
const FullEnv = "PETIOLE_FULL"

// Full reports whether tests run in their full form.
func Full() bool { return os.Getenv(FullEnv) != "" }

// Pick returns the size of a test, such as its number of seeds.
func Pick[T any](quick, full T) T {
	if Full() {
		return full
	}
	return quick
}

// Long skips a test that has only a full form.
func Long(t testing.TB) {
	t.Helper()
	if !Full() {
		t.Skip("takes long; set " + FullEnv + "=1")
	}
}

// Idle reports whether the test has the machine to itself, and so may judge real time and the heap.
// Call it in the test's own function: .ci/measure finds the test by that.
func Idle() bool { return os.Getenv("PETIOLE_IDLE") != "" }
