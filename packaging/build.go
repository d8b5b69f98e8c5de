package main

import (
	"cmp"
	"context"
	"debug/buildinfo"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// target is a platform to build for.
type target struct {
	name     string // used in file names
	os, arch string // as Go calls them
	packaged string // the architecture as nfpm calls it
}

var targets = []target{
	{"linux-amd64", "linux", "amd64", "amd64"},
	{"linux-arm64", "linux", "arm64", "arm64"},
	{"linux-armv7", "linux", "arm", "arm7"},
	{"windows-amd64", "windows", "amd64", ""},
}

// roles are the programs of the repository.
var roles = []string{"edge", "hub"}

// program is a built binary, with the paths of the files that ship with it.
type program struct {
	role      string // edge or hub
	name      string // petiole-edge or petiole-hub; the prefix is needed because Debian already has a program named hub
	path      string
	sbom      string // path of its software bill of materials
	copyright string // path of its own and its dependencies' licences
}

func names(all []target) []string {
	var s []string
	for _, t := range all {
		s = append(s, t.name)
	}
	return s
}

// choose returns the targets of a list of names; all of them for an empty one.
func choose(list string) ([]target, error) {
	if list == "" {
		return targets, nil
	}
	var chosen []target
	for name := range strings.SplitSeq(list, ",") {
		i := slices.IndexFunc(targets, func(t target) bool { return t.name == name })
		if i < 0 {
			return nil, fmt.Errorf("-targets: unknown %q; accepted: %s", name, strings.Join(names(targets), ", "))
		}
		chosen = append(chosen, targets[i])
	}
	return chosen, nil
}

// build compiles a program for a target, and writes its SBOM and licences.
func (r *release) build(ctx context.Context, t target, role string) (*program, error) {
	p := &program{role: role, name: "petiole-" + role}
	dir := filepath.Join(r.work, t.name)
	p.path = filepath.Join(dir, p.name)
	if t.os == "windows" {
		p.path += ".exe"
	}
	// The linker drops debug information, so the compiler need not produce it.
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-gcflags=petiole/...=-dwarf=false",
		"-ldflags", "-s -w -X petiole/node.Version="+r.version.String(), "-o", p.path, "./cmd/"+role)
	cmd.Dir = r.source
	cmd.Stderr = os.Stderr
	vcs := "auto" // embed the commit
	if exec.CommandContext(ctx, "git", "-C", r.source, "rev-parse", "HEAD").Run() != nil {
		vcs = "false" // git cannot name the commit in an unpacked archive or in another user's checkout
	}
	// The builder's own Go settings must not affect the binary.
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+t.os, "GOARCH="+t.arch, "GOARM=7", "GOAMD64=v1", "GOARM64=v8.0",
		"GOFLAGS=-buildvcs="+vcs, "GOEXPERIMENT=", "GOWORK=off", "GOFIPS140=off")
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("build %s: %w", role, err)
	}
	info, err := buildinfo.ReadFile(p.path)
	if err != nil {
		return nil, err
	}
	if r.when, err = date(info); err != nil {
		return nil, err
	}
	if p.sbom, err = r.writeSBOM(p, info); err != nil {
		return nil, fmt.Errorf("list the parts of %s: %w", p.name, err)
	}
	if p.copyright, err = r.writeCopyright(ctx, p, info); err != nil {
		return nil, fmt.Errorf("collect the licences of %s: %w", p.name, err)
	}
	return p, nil
}

// date returns the timestamp for all packaged files: SOURCE_DATE_EPOCH, or else the commit time.
// Without either it returns the earliest date that zip supports.
func date(info *buildinfo.BuildInfo) (time.Time, error) {
	if s := os.Getenv("SOURCE_DATE_EPOCH"); s != "" {
		sec, err := strconv.ParseInt(s, 10, 64)
		if err != nil {
			return time.Time{}, fmt.Errorf("SOURCE_DATE_EPOCH=%q: accepted: seconds since 1970", s)
		}
		return time.Unix(sec, 0).UTC(), nil
	}
	when, err := time.Parse(time.RFC3339, cmp.Or(setting(info, "vcs.time"), "1980-01-01T00:00:00Z"))
	return when.UTC(), err
}

// setting returns one of a program's build settings.
func setting(info *buildinfo.BuildInfo, key string) string {
	for _, s := range info.Settings {
		if s.Key == key {
			return s.Value
		}
	}
	return ""
}
