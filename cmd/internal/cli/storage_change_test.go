//go:build unix

package cli

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"
)

// A second signal kills a command that is still busy after the first.
func TestSecondInterrupt(t *testing.T) {
	if os.Getenv("PETIOLE_INTERRUPTED") != "" {
		signal.Reset(os.Interrupt)
		cmd := &cobra.Command{}
		cmd.SetContext(t.Context())
		ctx, stop := untilInterrupted(cmd)
		defer stop()
		fmt.Println("begun")
		<-ctx.Done()
		fmt.Println("told")
		time.Sleep(time.Minute)
		return
	}
	// A background job of a shell ignores SIGINT, and its child process would inherit that.
	// Installing a handler here gives the child the default behaviour.
	_, stop := signal.NotifyContext(t.Context(), os.Interrupt)
	defer stop()
	c := exec.Command(os.Args[0], "-test.run=^TestSecondInterrupt$")
	c.Env = append(os.Environ(), "PETIOLE_INTERRUPTED=yes")
	out, err := c.StdoutPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	for _, want := range []string{"begun", "told"} {
		for lines.Scan() && lines.Text() != want {
		}
		if err := c.Process.Signal(os.Interrupt); err != nil {
			t.Fatal(err)
		}
	}
	ended := make(chan error, 1)
	go func() { ended <- c.Wait() }()
	for again := time.NewTicker(20 * time.Millisecond); ; { // repeat the signal, because the handler for the first may still be installed
		select {
		case <-ended:
			again.Stop()
			if ws, ok := c.ProcessState.Sys().(syscall.WaitStatus); !ok || ws.Signal() != syscall.SIGINT {
				t.Errorf("it ended with %v, not by the second signal", c.ProcessState)
			}
			return
		case <-again.C:
			_ = c.Process.Signal(os.Interrupt) // the process may have exited already
		}
	}
}
