//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"petiole/test/faults/rig"
)

// tools has the directories of the programs from conda-forge.
type tools struct {
	kubernetes, helm3, helm4 string
}

// installTools needs the network only for programs that the user's cache lacks.
func installTools(ctx context.Context) (t tools, err error) {
	if t.kubernetes, err = conda(ctx, "kubernetes-server=1.34", "kubernetes-client=1.34", "etcd", "coredns"); err != nil {
		return t, err
	}
	if t.helm3, err = conda(ctx, "kubernetes-helm=3.19"); err != nil {
		return t, err
	}
	t.helm4, err = conda(ctx, "kubernetes-helm=4.2")
	return t, err
}

// conda installs packages into an environment of their own, and returns the directory of its programs.
func conda(ctx context.Context, packages ...string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "petiole", "conda", strings.ReplaceAll(strings.Join(packages, "_"), "=", "-"))
	bin, complete := filepath.Join(dir, "bin"), filepath.Join(dir, "complete")
	if _, err := os.Stat(complete); err == nil {
		return bin, nil
	}
	if _, err := exec.LookPath("micromamba"); err != nil {
		return "", errors.New("micromamba is missing, which installs Kubernetes and Helm from conda-forge: put it into PATH")
	}
	fmt.Println("installing", strings.Join(packages, " "))
	if err := os.RemoveAll(dir); err != nil {
		return "", err
	}
	args := append([]string{"create", "--quiet", "--yes", "--prefix", dir, "--override-channels", "--channel", "conda-forge"}, packages...)
	if _, err := rig.Output(ctx, "micromamba", args...); err != nil {
		return "", err
	}
	return bin, os.WriteFile(complete, nil, 0o644)
}
