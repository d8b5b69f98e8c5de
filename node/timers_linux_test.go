//go:build !cgo

package node

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The timer slack is a setting of the whole process, so each case runs in its own process.
func TestRelaxTimers(t *testing.T) {
	if from, err := time.ParseDuration(os.Getenv("PETIOLE_SLACK")); err == nil {
		runtime.LockOSThread()
		if err := unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(from), 0, 0, 0); err != nil {
			t.Fatal(err)
		}
		relaxTimers()
		now, _ := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
		fmt.Println(time.Duration(now))
		return
	}
	for _, c := range []struct {
		processors int
		from, want time.Duration
	}{
		{2, defaultSlack, timerSlack},
		{1, defaultSlack, defaultSlack},
		{2, time.Microsecond, time.Microsecond},
	} {
		cmd := exec.Command(os.Args[0], "-test.run=^TestRelaxTimers$")
		cmd.Env = append(os.Environ(), fmt.Sprint("GOMAXPROCS=", c.processors), fmt.Sprint("PETIOLE_SLACK=", c.from))
		out, err := cmd.Output()
		if got, _, _ := strings.Cut(string(out), "\n"); err != nil || got != c.want.String() {
			t.Errorf("%d processors, from %v: got %q, %v; want %v", c.processors, c.from, out, err, c.want)
		}
	}
}
