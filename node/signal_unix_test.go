//go:build !windows

package node

import (
	"os"
	"syscall"
	"testing"
	"time"

	"petiole/internal/testkit/testwait"
)

// TestManyReloadsDoNotHideAStop checks that a burst of one signal does not displace another while
// the program is not receiving.
func TestManyReloadsDoNotHideAStop(t *testing.T) {
	signals := notifySignals(syscall.SIGUSR1, syscall.SIGUSR2)
	for range 20 {
		if err := syscall.Kill(os.Getpid(), syscall.SIGUSR1); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond) // pause, because otherwise the kernel merges the signals
	}
	if err := syscall.Kill(os.Getpid(), syscall.SIGUSR2); err != nil {
		t.Fatal(err)
	}
	deadline := time.After(testwait.Patience)
	for {
		select {
		case sig := <-signals:
			if sig == syscall.SIGUSR2 {
				return
			}
		case <-deadline:
			t.Fatal("the last signal is lost")
		}
	}
}
