// Package sampler makes a program that imports it write processor profiles. The released programs do not import it.
package sampler

import (
	"fmt"
	"os"
	"runtime/pprof"
	"time"
)

// Env is the environment variable that names the directory for the profiles.
const Env = "PETIOLE_PROFILES"

// slice is the time of one profile. A program may end at any moment, and then loses only the last.
const slice = time.Second

func init() {
	dir := os.Getenv(Env)
	if dir == "" {
		return
	}
	go func() {
		for {
			if err := sample(dir); err != nil {
				fmt.Fprintln(os.Stderr, "no further profiles:", err)
				return
			}
		}
	}()
}

// sample writes one profile. Its name ends in ".pprof" once it is complete.
func sample(dir string) error {
	f, err := os.CreateTemp(dir, "")
	if err != nil {
		return err
	}
	defer f.Close()
	if err := pprof.StartCPUProfile(f); err != nil {
		return err
	}
	time.Sleep(slice)
	pprof.StopCPUProfile()
	return os.Rename(f.Name(), f.Name()+".pprof")
}
