// Package suite runs the test suites of nats.go against edge or hub, and compares the outcomes with
// nats-server's.
package suite

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"petiole/test/conformance/sandbox"
	"petiole/test/conformance/tester"
)

// Module is the module that contains the suites. Its go_test.mod lists their dependencies.
const Module = "github.com/nats-io/nats.go"

// part selects those tests of one nats.go package that belong to a suite.
type part struct {
	dir   string         // the package's directory within the nats.go module
	files *regexp.Regexp // selects the package's files
}

// suites lists the parts of each suite, by the suite's name. The nats.go package "test" is split in
// two: its tests of the older JetStream API belong to the suite "jetstream", and the others to the
// suite "core".
var suites = map[string][]part{
	"core":      {{"test", regexp.MustCompile(`^(auth|basic|cluster|conn|context|drain|enc|gob|headers|json|nats|nats_iter|netchan|protobuf|reconnect|sub|ws)_test\.go$`)}},
	"micro":     {{"micro/test", regexp.MustCompile(``)}},
	"jetstream": {{"jetstream/test", regexp.MustCompile(``)}, {"test", regexp.MustCompile(`^(js|js_internal|kv|object|norace)_test\.go$`)}},
}

// Names are the names of the suites.
func Names() []string { return []string{"core", "micro", "jetstream"} }

// Options say what to run.
type Options struct {
	Kind     tester.Kind
	Nodes    int // see [tester.Options]
	Suites   []string
	Run      *regexp.Regexp // selects tests by names of the form "test/TestName"; nil selects all
	Parallel int            // number of tests that run at once; those that fail are tried again alone
	Bin      string         // cache directory for built suites and nats-server; empty: build each time
	Verbose  bool           // print what failing tests print
	Keep     bool           // do not remove the working directory at the end
	Out      io.Writer      // receives progress messages
}

// job is what the process in the sandbox has to do.
type job struct {
	Kind     tester.Kind
	Nodes    int
	Server   string // path of the server's executable
	Partner  string // see [tester.Options.Partner]
	Tests    []test
	Parallel int
}

// test is one test of a package.
type test struct {
	Name   string // the package and the test function, such as "test/TestName"
	Suite  string
	Func   string
	Binary string
	Dir    string // directory with the package's files, which are copied for the test
}

// Run prepares the suites and runs them in a sandbox.
func Run(ctx context.Context, o Options) (_ Results, err error) {
	// The sandbox may run as another user, who must be able to enter this working directory.
	work, err := os.MkdirTemp("", "petiole-conformance-")
	if err != nil {
		return nil, err
	}
	if !o.Keep {
		defer func() { err = errors.Join(err, removeAll(work)) }()
	}
	if err := os.Chmod(work, 0o755); err != nil {
		return nil, err
	}
	bin, own := filepath.Join(work, "bin"), filepath.Join(work, "run")
	if o.Bin != "" {
		if bin, err = filepath.Abs(o.Bin); err != nil {
			return nil, err
		}
	}
	for _, dir := range []string{bin, own} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, err
		}
	}
	j := job{Kind: o.Kind, Nodes: o.Nodes, Server: filepath.Join(bin, string(o.Kind)), Parallel: o.Parallel}
	if o.Kind != tester.NATSServer || !there(o.Bin, j.Server) {
		if err := buildServer(ctx, o.Kind, j.Server); err != nil {
			return nil, err
		}
	}
	src := filepath.Join(work, "nats.go")
	if err := fetch(ctx, src); err != nil {
		return nil, err
	}
	built := map[string]bool{}
	for _, name := range o.Suites {
		for _, p := range suites[name] {
			binary := filepath.Join(bin, strings.ReplaceAll(p.dir, "/", "-"))
			if !built[binary] && !there(o.Bin, binary) {
				if err := command(ctx, src, "go", "test", "-c", "-modfile="+standalone+".mod", "-tags=internal_testing", "-vet=off", "-trimpath", "-o", binary, "./"+p.dir); err != nil {
					return nil, err
				}
			}
			built[binary] = true
			tests, err := p.tests(src)
			if err != nil {
				return nil, err
			}
			for _, t := range tests {
				t.Suite, t.Binary = name, binary
				if o.Run == nil || o.Run.MatchString(t.Name) {
					j.Tests = append(j.Tests, t)
				}
			}
		}
	}
	if len(j.Tests) == 0 {
		return nil, errors.New("no test has such a name")
	}
	// Only the tests across domains need both programs.
	partner, paired := map[tester.Kind]tester.Kind{tester.Edge: tester.Hub, tester.Hub: tester.Edge}[o.Kind]
	if paired && slices.ContainsFunc(j.Tests, func(t test) bool { return strings.Contains(t.Func, "CrossDomains") }) {
		j.Partner = filepath.Join(bin, string(partner))
		if err := buildServer(ctx, partner, j.Partner); err != nil {
			return nil, err
		}
	}
	self := filepath.Join(work, "self")
	if err := copySelf(self); err != nil {
		return nil, err
	}
	text, err := json.Marshal(j)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(own, jobFile), text, 0o644); err != nil {
		return nil, err
	}
	if err := sandbox.Run(ctx, sandbox.Spec{Self: self, Dir: own, Args: []string{own}, Stdout: o.Out, Stderr: o.Out}); err != nil {
		return nil, fmt.Errorf("running the suites: %w", err)
	}
	return readResults(filepath.Join(own, resultFile))
}

// there reports whether an earlier run has left the file at path in the cache directory bin.
func there(bin, path string) bool {
	_, err := os.Stat(path)
	return bin != "" && err == nil
}

// testFunc finds tests in a source file.
var testFunc = regexp.MustCompile(`(?m)^func (Test\w*)\(\w+ \*testing\.T\)`)

// compat matches files that are skipped because they need an external server.
var compat = regexp.MustCompile(`(?m)^//go:build .*\bcompat\b`)

// tests lists the part's tests, in the order of their files.
func (p part) tests(src string) ([]test, error) {
	dir := filepath.Join(src, p.dir)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var out []test
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), "_test.go") || !p.files.MatchString(e.Name()) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return nil, err
		}
		if compat.Match(text) {
			continue
		}
		for _, m := range testFunc.FindAllSubmatch(text, -1) {
			out = append(out, test{Name: p.dir + "/" + string(m[1]), Func: string(m[1]), Dir: dir})
		}
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("no tests in %s", dir)
	}
	return out, nil
}

// root returns the directory of the Go module that contains this package.
func root(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("go env GOMOD: %w", err)
	}
	dir := filepath.Dir(strings.TrimSpace(string(out)))
	if filepath.Base(dir) != "conformance" {
		return "", fmt.Errorf("%s is not the module conformance: start it there", dir)
	}
	return dir, nil
}

// buildServer builds the program that is to be tested.
func buildServer(ctx context.Context, kind tester.Kind, to string) error {
	dir, err := root(ctx)
	if err != nil {
		return err
	}
	if kind == tester.NATSServer {
		return command(ctx, filepath.Join(dir, "..", "peer"), "go", "build", "-o", to, "github.com/nats-io/nats-server/v2")
	}
	return command(ctx, filepath.Join(dir, "..", ".."), "go", "build", "-o", to, "./cmd/"+string(kind))
}

// fetch copies the nats.go module to the directory to, and prepares it for the build of its suites.
func fetch(ctx context.Context, to string) error {
	dir, err := root(ctx)
	if err != nil {
		return err
	}
	if err := copyModule(ctx, dir, Module, to); err != nil {
		return err
	}
	if err := copyModule(ctx, dir, testerModule, filepath.Join(to, "ntf")); err != nil {
		return err
	}
	return standAlone(to)
}

// copyModule downloads a module in the version that the one in dir requires, and copies it to the directory to.
// The copy is needed because the module cache is read-only.
func copyModule(ctx context.Context, dir, module, to string) error {
	cmd := exec.CommandContext(ctx, "go", "mod", "download", "-json", module)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("go mod download %s: %w", module, err)
	}
	var m struct{ Dir string }
	if err := json.Unmarshal(out, &m); err != nil {
		return fmt.Errorf("go mod download %s: %w", module, err)
	}
	return copyTree(m.Dir, to)
}

// testerModule has the protocol between the suites and their tester, and a tester in its top package.
const testerModule = "github.com/synadia-io/orbit.go/ntf"

// standalone is the base name of the go.mod file with which the suites are built; see standAlone.
const standalone = "go_standalone"

// fallback is the source of a stub for the top package of testerModule. The suites' TestMain uses that package
// to start a tester if it is not given one. The real one contains all of nats-server, which is slow to build and to start.
const fallback = `package ntf

import (
	"context"
	"errors"
)

type Options struct{ AdvertiseHost string }

type Service struct{}

func New(context.Context, Options) (*Service, error) { return nil, errors.New("there is no tester") }
func (*Service) Port() int                           { return 0 }
func (*Service) Close() error                        { return nil }
`

// standAlone puts the stub into the copy of testerModule, and writes a copy of nats.go's go_test.mod that uses that copy.
func standAlone(src string) error {
	mod, err := os.ReadFile(filepath.Join(src, "go_test.mod"))
	if err != nil {
		return err
	}
	sum, err := os.ReadFile(filepath.Join(src, "go_test.sum"))
	if err != nil {
		return err
	}
	replaced, _ := filepath.Glob(filepath.Join(src, "ntf", "*.go")) // the pattern is valid
	for _, file := range replaced {
		if err := os.Remove(file); err != nil {
			return err
		}
	}
	for name, text := range map[string][]byte{
		standalone + ".mod": append(mod, "\nreplace "+testerModule+" => ./ntf\n"...),
		standalone + ".sum": sum,
		"ntf/ntf.go":        []byte(fallback),
	} {
		if err := os.WriteFile(filepath.Join(src, filepath.FromSlash(name)), text, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// copyTree copies a directory tree. All users may read the copy, and its owner may write it.
func copyTree(from, to string) error {
	return filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		dst := filepath.Join(to, rel)
		if d.IsDir() {
			return os.MkdirAll(dst, 0o755)
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(dst, text, 0o644)
	})
}

// copySelf copies the running executable.
func copySelf(to string) error {
	path, err := os.Executable()
	if err != nil {
		return err
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.WriteFile(to, text, 0o755)
}

// command runs a command of the Go toolchain.
func command(ctx context.Context, dir, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w\n%s", name, strings.Join(args, " "), err, out)
	}
	return nil
}

// removeAll is os.RemoveAll that also removes read-only directories.
func removeAll(dir string) error {
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			return os.Chmod(path, 0o755)
		}
		return err
	})
	return errors.Join(err, os.RemoveAll(dir))
}

// Known reports whether there is a test suite with this name.
func Known(name string) bool { return slices.Contains(Names(), name) }
