package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

const version = "1.2.3-rc.1"

// released builds the packages once for all tests; with -short for one target only.
var released = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "petiole-packages-")
	if err != nil {
		return "", err
	}
	args := []string{"-version", version, "-out", dir}
	if testing.Short() {
		args = append(args, "-targets", "linux-amd64")
	}
	return dir, run(context.Background(), args)
})

var used atomic.Bool

func TestMain(m *testing.M) {
	code := m.Run()
	if used.Load() {
		dir, _ := released()
		_ = os.RemoveAll(dir)
	}
	os.Exit(code)
}

func packages(t *testing.T) string {
	t.Helper()
	used.Store(true)
	dir, err := released()
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestEveryMachineHasPackages(t *testing.T) {
	want := []string{"SHA256SUMS", "petiole-1.2.3-rc.1-linux-amd64.tar.gz"}
	machines := [][2]string{{"amd64", "x86_64"}, {"arm64", "aarch64"}, {"armhf", "armv7hl"}}
	if testing.Short() {
		machines = machines[:1]
	} else {
		want = append(want, "petiole-1.2.3-rc.1-linux-arm64.tar.gz", "petiole-1.2.3-rc.1-linux-armv7.tar.gz", "petiole-1.2.3-rc.1-windows-amd64.zip")
	}
	for _, role := range roles {
		for _, m := range machines {
			want = append(want, "petiole-"+role+"_1.2.3~rc.1-1_"+m[0]+".deb", "petiole-"+role+"-1.2.3~rc.1-1."+m[1]+".rpm")
		}
	}
	slices.Sort(want)
	if got := made(t, packages(t)); !slices.Equal(got, want) {
		t.Errorf("made %q, want %q", got, want)
	}
}

func made(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	slices.Sort(names)
	return names
}

// Two builds of the same commit have the same bytes.
func TestPackagesAreReproducible(t *testing.T) {
	targets := "linux-amd64"
	if !testing.Short() {
		targets += ",windows-amd64"
	}
	once, again := packages(t), t.TempDir()
	if err := run(t.Context(), []string{"-version", version, "-out", again, "-targets", targets}); err != nil {
		t.Fatal(err)
	}
	for _, name := range made(t, again) {
		a, err1 := os.ReadFile(filepath.Join(once, name))
		b, err2 := os.ReadFile(filepath.Join(again, name))
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		if name != "SHA256SUMS" && !bytes.Equal(a, b) { // SHA256SUMS may differ, because it also lists the other targets' files
			t.Errorf("%s is another one the second time", name)
		}
	}
}

// The archive's programs run standalone, report their version, and come with an SBOM.
func TestArchiveHoldsPrograms(t *testing.T) {
	root := unpack(t, filepath.Join(packages(t), "petiole-"+version+"-linux-amd64.tar.gz"))
	for _, name := range []string{"petiole-edge", "petiole-hub"} {
		cmd := exec.CommandContext(t.Context(), filepath.Join(root, name), "-v")
		if out, err := cmd.CombinedOutput(); err != nil || !strings.HasPrefix(string(out), name+": v"+version+" (go") {
			t.Errorf("%s -v: %v: %s", name, err, out)
		}
		f, err := os.Open(filepath.Join(root, name+".cdx.json"))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		var parts cdx.BOM
		if err := cdx.NewBOMDecoder(f, cdx.BOMFileFormatJSON).Decode(&parts); err != nil {
			t.Fatal(err)
		}
		found := make(map[string]string)
		for _, c := range *parts.Components {
			found[c.Name] = c.Version
		}
		licences, err := os.ReadFile(filepath.Join(root, name+".copyright"))
		if err != nil {
			t.Fatal(err)
		}
		for _, part := range []string{"std", "github.com/quic-go/quic-go", "go.etcd.io/bbolt"} {
			if found[part] == "" {
				t.Errorf("%s does not list %s as a part", name, part)
			}
			if part != "std" && !strings.Contains(string(licences), "==== "+part+" "+found[part]+" ====") {
				t.Errorf("%s comes without the licence of %s", name, part)
			}
		}
	}
}

// An upgrade crosses each shop's line. The limit catches a large library that is linked by accident.
func TestEdgeStaysSmall(t *testing.T) {
	const limit = 40_000_000
	root := unpack(t, filepath.Join(packages(t), "petiole-"+version+"-linux-amd64.tar.gz"))
	info, err := os.Stat(filepath.Join(root, "petiole-edge"))
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("the edge has %d bytes", info.Size())
	if info.Size() > limit {
		t.Errorf("the limit is %d; -ldflags=-dumpdep shows why each symbol is linked", limit)
	}
}

// unpack extracts an archive and returns its directory.
func unpack(t *testing.T, archive string) string {
	t.Helper()
	f, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return dir
		} else if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		_, name, _ := strings.Cut(h.Name, "/")
		to := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, text, h.FileInfo().Mode())); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRefusals(t *testing.T) {
	for _, tt := range []struct{ args, says string }{
		{"-version 1.2.3", "usage: "},
		{"-out x -version 1.2", "accepted: three numbers"},
		{"-out x", "accepted: three numbers"},
		{"-out x -version 1.2.3 -targets linux-mips", "accepted: linux-amd64, "},
	} {
		if err := run(t.Context(), strings.Fields(tt.args)); err == nil || !strings.Contains(err.Error(), tt.says) {
			t.Errorf("%s: %v, want %q", tt.args, err, tt.says)
		}
	}
}
