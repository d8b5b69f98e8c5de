// Package sandbox runs an untrusted program. The clean-up code of test suites removes directories,
// and has been known to remove too many.
//
// The program never runs as root, and it has its own namespaces. All file systems are read-only
// except one directory. The only network is a private loopback interface. No process outside can be
// signalled. Everything inside ends with the program. This needs Linux, and root or user
// namespaces; without them nothing is run.
package sandbox

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// Nobody is the user and group that programs run as when root starts them.
const Nobody = 65534

// ErrUnsafe reports that a program cannot be confined on this machine.
var ErrUnsafe = errors.New("programs cannot be confined here: start as root, or allow user namespaces")

// Spec describes the program to run.
type Spec struct {
	// Self is the path of a copy of the executable that calls [Main]. All users must be able to
	// read it.
	Self string
	// Dir is the only writable directory. It is the working and the home directory, and its owner
	// becomes the program's user.
	Dir string
	// Args are passed to the function that was given to [Main].
	Args []string
	// Env is added to an environment that holds HOME, TMPDIR and PATH only.
	Env []string
	// Stdout and Stderr may be nil.
	Stdout, Stderr io.Writer
}

// stageVar is the environment variable that tells a child process which step of entering the
// sandbox it performs.
const stageVar = "PETIOLE_SANDBOX_STAGE"

const (
	stageInit    = "init"    // the first stage: inside the new namespaces, but still with all privileges
	stageProgram = "program" // the second stage: the confined program itself
)

// order holds the parameters that one stage of entering the sandbox passes to the next. They are
// passed as JSON in an environment variable.
type order struct {
	Dir  string   `json:"dir"`
	Args []string `json:"args"`
	Env  []string `json:"env"`
	Root bool     `json:"root"`
}

const orderVar = "PETIOLE_SANDBOX_ORDER"

func (o *order) environ(stage string) ([]string, error) {
	text, err := json.Marshal(o)
	if err != nil {
		return nil, fmt.Errorf("order for the sandbox: %w", err)
	}
	return append([]string{
		stageVar + "=" + stage, orderVar + "=" + string(text),
		"HOME=" + o.Dir, "TMPDIR=" + filepath.Join(o.Dir, "tmp"), "PATH=/usr/local/bin:/usr/bin:/bin",
	}, o.Env...), nil
}

// Main must be the first call in an executable that is used as Spec.Self. In the sandbox it calls
// program with Spec.Args and exits with its result. Elsewhere it does nothing.
func Main(program func(args []string) int) {
	stage := os.Getenv(stageVar)
	if stage == "" {
		return
	}
	var o order
	err := json.Unmarshal([]byte(os.Getenv(orderVar)), &o)
	for _, name := range []string{stageVar, orderVar} {
		err = errors.Join(err, os.Unsetenv(name))
	}
	code := 1
	if err == nil {
		switch stage {
		case stageInit:
			code, err = initStage(&o)
		case stageProgram:
			if err = check(&o); err == nil {
				code = program(o.Args)
			}
		default:
			err = fmt.Errorf("unknown stage %q", stage)
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "sandbox:", err)
		code = 1
	}
	os.Exit(code)
}

// check verifies that the process is confined.
func check(o *order) error {
	if os.Getuid() == 0 || os.Geteuid() == 0 {
		return errors.New("still root: refusing to go on")
	}
	for _, dir := range []string{"/", "/usr", "/etc", "/root", "/tmp", "/dev/shm", filepath.Dir(o.Dir)} {
		f, err := os.CreateTemp(dir, ".sandbox-*")
		if err != nil {
			continue
		}
		return errors.Join(fmt.Errorf("%s can be written: refusing to go on", dir), f.Close(), os.Remove(f.Name()))
	}
	f, err := os.CreateTemp(o.Dir, ".sandbox-*")
	if err != nil {
		return fmt.Errorf("the sandbox's own directory: %w", err)
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}
