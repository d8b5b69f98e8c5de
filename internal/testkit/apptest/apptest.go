// Package apptest runs testscript files against the two programs, to test their output and exit
// codes.
package apptest

import (
	"bytes"
	"flag"
	"fmt"
	"net"
	"os"
	"regexp"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
)

// await is how long a script waits for a log line. It is generous enough for a busy machine.
const await = time.Minute

// RunMoreAtOnce raises the default of go test's flag -parallel, because scripts spend most of their time waiting
// for the programs' timers. Call it in TestMain.
func RunMoreAtOnce() {
	const least = 12
	if err := flag.Set("test.parallel", strconv.Itoa(max(least, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err) // package testing has defined the flag before TestMain
	}
}

// Run runs the scripts in dir. Beside testscript's own, they have the commands
//
//	await FILE REGEXP   wait until FILE holds a match, and set MATCH to it (to
//	                    the first group, if there is one)
//	busyport NAME       listen on a loopback port and set NAME to it
//	config FILE         replace ${NAME} in FILE by environment variables
//	poll REGEXP CMD...  run CMD until its output holds a match; CMD must only
//	                    read, and succeed each time
//	retry REGEXP CMD... likewise, but CMD may fail until then; after ! it must
//	                    fail each time, and its errors count as output
func Run(t *testing.T, dir string) {
	t.Helper()
	RunWith(t, Params(dir))
}

// RunWith is like [Run], for a test that has changed the result of [Params].
func RunWith(t *testing.T, params testscript.Params) {
	t.Helper()
	if testing.Short() {
		t.Skip("scripts start whole programs, and wait for their timers")
	}
	testscript.Run(t, params)
}

// Params returns what [Run] uses, for a test that adds commands.
func Params(dir string) testscript.Params {
	return testscript.Params{
		Dir:                 dir,
		RequireExplicitExec: true,
		Deadline:            time.Now().Add(6 * await), // for all scripts together; it kills a program that should have exited
		Setup: func(env *testscript.Env) error {
			env.Setenv("HOME", env.WorkDir)
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"await":    cmdAwait,
			"busyport": cmdBusyPort,
			"config":   cmdConfig,
			"poll":     cmdPoll,
			"retry":    cmdRetry,
		},
	}
}

func cmdAwait(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: await FILE REGEXP")
	}
	re, err := regexp.Compile(args[1])
	ts.Check(err)
	var text []byte
	for deadline := time.Now().Add(await); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		// Another process writes the file, so polling is the only option.
		text, err = os.ReadFile(ts.MkAbs(args[0]))
		if err != nil {
			continue
		}
		text = text[:bytes.LastIndexByte(text, '\n')+1] // the last line may be incomplete
		if m := re.FindSubmatch(text); m != nil {
			ts.Setenv("MATCH", string(m[len(m)-1]))
			return
		}
	}
	ts.Fatalf("no match for %s in %s within %s:\n%s", args[1], args[0], await, text)
}

func cmdPoll(ts *testscript.TestScript, neg bool, args []string) {
	if neg {
		ts.Fatalf("usage: poll REGEXP CMD...")
	}
	repeat(ts, args, func(err error) (string, bool) {
		ts.Check(err)
		return ts.ReadFile("stdout"), true
	})
}

func cmdRetry(ts *testscript.TestScript, neg bool, args []string) {
	repeat(ts, args, func(err error) (string, bool) {
		if err != nil {
			ts.Logf("%v", err)
			return ts.ReadFile("stdout") + ts.ReadFile("stderr"), neg
		}
		if neg {
			ts.Fatalf("unexpected command success")
		}
		return ts.ReadFile("stdout"), true
	})
}

// repeat runs a command until outcome accepts its result and the output matches the pattern.
func repeat(ts *testscript.TestScript, args []string, outcome func(error) (output string, ok bool)) {
	if len(args) < 2 {
		ts.Fatalf("usage: poll|retry REGEXP CMD...")
	}
	re, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	for deadline := time.Now().Add(await); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		if output, ok := outcome(ts.Exec(args[1], args[2:]...)); ok && re.MatchString(output) {
			return
		}
	}
	ts.Fatalf("no match for %s within %s", args[0], await)
}

func cmdBusyPort(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: busyport NAME")
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	ts.Check(err)
	ts.Defer(func() { ln.Close() })
	ts.Setenv(args[0], strconv.Itoa(ln.Addr().(*net.TCPAddr).Port))
}

func cmdConfig(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: config FILE")
	}
	text := os.Expand(ts.ReadFile(args[0]), func(name string) string {
		if v := ts.Getenv(name); v != "" {
			return v
		}
		ts.Fatalf("config: %s is not set", name)
		return ""
	})
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(text), 0o600))
	ts.Logf("%s", fmt.Sprintf("%s:\n%s", args[0], text))
}
