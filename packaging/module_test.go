package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Another program fetches the module from a git server, as docs/install.md describes, and embeds
// an edge. Git's settings redirect the server's URL to a local bare repository.
func TestModuleFromGit(t *testing.T) {
	dir := t.TempDir()
	source, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	cache := goEnv(t, "GOMODCACHE")
	gitconfig := filepath.Join(dir, "gitconfig")
	env := append(
		os.Environ(),
		"GIT_CONFIG_GLOBAL="+gitconfig, "GIT_CONFIG_NOSYSTEM=1",
		"GOPRIVATE=git.example.com", // as for a private server
		"GONOSUMDB=*",
		// The module goes into a temporary cache. Its dependencies come from the machine's cache.
		"GOMODCACHE="+filepath.Join(dir, "cache"), "GOPROXY=file://"+filepath.Join(cache, "cache", "download")+","+goEnv(t, "GOPROXY"),
		"GOFLAGS=-modcacherw", "GOWORK=off", "CGO_ENABLED=0",
	)
	do := func(name string, args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir, cmd.Env = filepath.Join(dir, "till"), env
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
		}
		return string(out)
	}
	write := func(path, text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Mkdir(filepath.Join(dir, "till"), 0o755); err != nil {
		t.Fatal(err)
	}
	write(gitconfig, fmt.Sprintf("[url \"file://%s/\"]\n\tinsteadOf = https://git.example.com/\n[safe]\n\tdirectory = *\n", dir))
	do("git", "clone", "--quiet", "--bare", source, filepath.Join(dir, "petiole.git"))
	commit := strings.TrimSpace(do("git", "-C", source, "rev-parse", "HEAD"))

	// The program is the package's own example.
	example, err := os.ReadFile(filepath.Join(source, "leaf", "example_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	write(filepath.Join(dir, "till", "main.go"), strings.NewReplacer("package leaf_test", "package main", "func Example()", "func main()").Replace(string(example)))
	do("go", "mod", "init", "till")
	do("go", "mod", "edit", "-require", "petiole@v0.0.0", "-replace", "petiole=git.example.com/petiole.git@"+commit)
	do("go", "mod", "tidy")
	// No other build shares this compilation. Without optimisation it takes half the time.
	do("go", "build", "-trimpath", "-gcflags=petiole/...=-N -l -dwarf=false", "-ldflags=-w", "-o", "till", ".")
	if out := do("./till"); !strings.Contains(out, "RECEIPTS 1 is on disk") {
		t.Errorf("the program prints %s", out)
	}
}

func goEnv(t *testing.T, name string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "env", name).Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(out))
}
