package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"petiole/internal/testkit/markdown"
)

// Each package has the manual without dead links, the alert rules and the dashboard.
func TestInstalledManual(t *testing.T) {
	dirs := []string{unpack(t, filepath.Join(packages(t), "petiole-"+version+"-linux-amd64.tar.gz"))}
	if _, err := exec.LookPath("dpkg"); err == nil {
		for _, role := range roles {
			root := t.TempDir()
			command(t, "dpkg", "-x", filepath.Join(packages(t), "petiole-"+role+"_1.2.3~rc.1-1_amd64.deb"), root)
			dirs = append(dirs, filepath.Join(root, "usr/share/doc/petiole-"+role))
		}
	}
	for _, dir := range dirs {
		for _, name := range []string{"README.md", "configs/grafana/alerts.yml", "configs/grafana/dashboard.json"} {
			if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
				t.Error(err)
			}
		}
		if dead, err := markdown.DeadLinks(os.DirFS(dir)); err != nil || len(dead) > 0 {
			t.Errorf("%s: %q, %v", dir, dead, err)
		}
	}
}

// The installed completions are those that the installed programs print.
func TestInstalledCompletions(t *testing.T) {
	if _, err := exec.LookPath("dpkg"); err != nil {
		t.Skip("dpkg is missing")
	}
	for _, role := range roles {
		name, root := "petiole-"+role, t.TempDir()
		command(t, "dpkg", "-x", filepath.Join(packages(t), name+"_1.2.3~rc.1-1_amd64.deb"), root)
		for shell, path := range map[string]string{
			"bash": "bash-completion/completions/" + name,
			"zsh":  "zsh/vendor-completions/_" + name,
			"fish": "fish/vendor_completions.d/" + name + ".fish",
		} {
			installed := command(t, "cat", filepath.Join(root, "usr/share", path))
			if printed := command(t, filepath.Join(root, "usr/bin", name), "completion", shell); installed != printed {
				t.Errorf("%s prints another completion for %s than its package has", name, shell)
			}
		}
	}
}
