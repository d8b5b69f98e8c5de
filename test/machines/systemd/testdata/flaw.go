package main

// The test compiles this file into cmd/edge.

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

var flaw string // the name of the test's step; set by the linker

func init() {
	if os.Getenv("PETIOLE_TRIAL") == "" { // the check of the configuration must pass
		return
	}
	if flaw == "stall" {
		time.Sleep(time.Hour)
	}
	// The other flaws wait for a cue, so that the trial acknowledges sales first at any speed.
	cue := make(chan os.Signal, 1)
	signal.Notify(cue, syscall.SIGWINCH)
	go func() {
		<-cue
		switch flaw {
		case "crash":
			panic("planted flaw")
		case "hang":
			_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
		}
	}()
}
