package main

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petiole/test/interop/programs"
)

var (
	edgeFlag   = flag.String("edge", "", "edge binary (default: built from this repository)")
	hubFlag    = flag.String("hub", "", "hub binary (default: built from this repository)")
	serverFlag = flag.String("nats-server", "", "nats-server binary (default: built from test/peer)")
	seedsFlag  = flag.Int("seeds", 25, "seeds that TestSeeds tries")
)

func servers(t *testing.T) programs.Programs {
	t.Helper()
	p := programs.Programs{Edge: *edgeFlag, NatsServer: *serverFlag}
	if err := p.Missing(t.Context(), t.TempDir()); err != nil {
		t.Fatal(err)
	}
	return p
}

// TestCompare runs all saved cases on both servers, and then a few random seeds. Each difference
// between the servers must match a rule for an intended difference, and each such rule needs a
// saved case.
func TestCompare(t *testing.T) {
	servers := servers(t)
	t.Run("cases", func(t *testing.T) {
		t.Parallel()
		paths, err := filepath.Glob("testdata/cases/*.txt")
		if err != nil || len(paths) == 0 {
			t.Fatalf("no cases: %v", err)
		}
		p, err := newPair(servers, t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		defer p.close()
		for _, path := range paths {
			steps, err := readCase(path)
			if err != nil {
				t.Fatal(err)
			}
			name, meant := strings.CutPrefix(strings.TrimSuffix(filepath.Base(path), ".txt"), "meant-")
			clear(p.passed)
			d, err := p.run(steps)
			if err != nil || d != nil || meant && p.passed[name] == 0 || !meant && len(p.passed) > 0 {
				clear(p.passed) // the result is unexpected, perhaps because the machine is busy, so reset the counts and repeat the case slowly
				d, err = p.confirm(steps)
			}
			if err != nil {
				t.Fatalf("%s: %v", path, err)
			}
			if d != nil {
				t.Errorf("%s: %s\n%s", path, d.after, d)
			}
			if meant && p.passed[name] == 0 {
				t.Errorf("%s: the difference is gone: remove it from meant.go, README.md and here", path)
			}
			if !meant && len(p.passed) > 0 {
				t.Errorf("%s shows what is meant: %v", path, p.passed)
			}
		}
	})
	t.Run("pairs", func(t *testing.T) {
		t.Parallel()
		o := &options{servers: servers, work: t.TempDir(), report: t.Output(), hub: *hubFlag, files: []string{"testdata/pairs/accounts.txt", "testdata/pairs/groups.txt"}}
		if err := runPairs(t.Context(), o); err != nil {
			t.Error(err)
		}
	})
	t.Run("seeds", func(t *testing.T) {
		t.Parallel()
		s := search{servers: servers, work: t.TempDir(), first: 1, count: *seedsFlag, limit: time.Hour, steps: 20, workers: 1, report: t.Output()}
		found, err := s.run(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if found > 0 {
			t.Errorf("%d differences: see above for cases that show them", found)
		}
	})
}

// Each intended difference must be named in README.md, so that users can look it up.
func TestMeantAreNamed(t *testing.T) {
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range meantDifferences {
		if !strings.Contains(string(readme), "| `"+m.name+"` |") {
			t.Errorf("README.md does not name %s", m.name)
		}
		if m.rare {
			continue
		}
		if _, err := os.Stat(filepath.Join("testdata/cases", "meant-"+m.name+".txt")); err != nil {
			t.Errorf("%s has no case: %v", m.name, err)
		}
	}
}

// TestDraw checks that a random seed always generates the same steps, and that the steps generated
// for every theme can be parsed.
func TestDraw(t *testing.T) {
	for _, theme := range themes {
		for seed := range uint64(5) {
			_, a := draw(seed, theme, 25)
			_, b := draw(seed, theme, 25)
			if len(a) < 20 || printCase(a) != printCase(b) {
				t.Fatalf("%s, seed %d: %d steps, or others the second time", theme, seed, len(a))
			}
		}
	}
}

func TestSmaller(t *testing.T) {
	steps := inJSON([]step{{"publish", object{"to": []string{"a", "b"}, "header": []string{"X: y"}}}})
	var got []string
	for _, v := range smaller(steps[0].args) {
		got = append(got, text(v))
	}
	want := `{"to":["a","b"]} {"header":["X: y"]} {"header":[],"to":["a","b"]} {"header":["X: y"],"to":["b"]} {"header":["X: y"],"to":["a"]}`
	if s := strings.Join(got, " "); s != want {
		t.Errorf("%s, want %s", s, want)
	}
}

func TestRejects(t *testing.T) {
	for _, text := range []string{"frown", "stream x", `stream {"a":}`} {
		if _, err := parseCase("case", strings.NewReader(text)); err == nil {
			t.Errorf("%q is read", text)
		}
	}
	for _, args := range [][]string{{"-workers", "0"}, {"-theme", "frown"}, {"-steps", "0"}} {
		if _, err := parse(args); err == nil {
			t.Errorf("%v is taken", args)
		}
	}
}
