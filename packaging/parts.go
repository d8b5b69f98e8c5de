package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

// module returns m's replacement if it has one, or else m.
func module(m *debug.Module) *debug.Module {
	if m.Replace != nil {
		return m.Replace
	}
	return m
}

// writeSBOM writes the modules from a program's build information as a CycloneDX document.
func (r *release) writeSBOM(p *program, info *buildinfo.BuildInfo) (string, error) {
	data, err := os.ReadFile(p.path)
	if err != nil {
		return "", err
	}
	sum := sha256.Sum256(data)
	purl := func(path, version string) string { return "pkg:golang/" + path + "@" + version }
	library := func(path, version string) cdx.Component {
		url := purl(path, version)
		return cdx.Component{BOMRef: url, Type: cdx.ComponentTypeLibrary, Name: path, Version: version, PackageURL: url}
	}
	bom := cdx.NewBOM()
	self := purl("petiole/cmd/"+p.role, "v"+r.version.String())
	bom.Metadata = &cdx.Metadata{
		Timestamp: r.when.Format(time.RFC3339),
		Component: &cdx.Component{
			BOMRef: self, Type: cdx.ComponentTypeApplication, Name: p.name, Version: r.version.String(), PackageURL: self,
			Hashes: &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: hex.EncodeToString(sum[:])}},
		},
	}
	parts := []cdx.Component{library("std", strings.TrimPrefix(info.GoVersion, "go"))}
	for _, dep := range info.Deps {
		m := module(dep)
		parts = append(parts, library(m.Path, m.Version))
	}
	bom.Components = &parts
	var text bytes.Buffer
	enc := cdx.NewBOMEncoder(&text, cdx.BOMFileFormatJSON)
	enc.SetPretty(true)
	if err := enc.Encode(bom); err != nil {
		return "", err
	}
	path := strings.TrimSuffix(p.path, ".exe") + ".cdx.json"
	return path, os.WriteFile(path, text.Bytes(), 0o644)
}

// writeCopyright collects the licences of a program and its dependencies, which must ship with it.
func (r *release) writeCopyright(ctx context.Context, p *program, info *buildinfo.BuildInfo) (string, error) {
	root, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return "", err
	}
	var text bytes.Buffer
	add := func(what, dir string) error {
		found, err := licences(dir)
		if err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		fmt.Fprintf(&text, "==== %s ====\n\n%s\n", what, found)
		return nil
	}
	if err := add("Petiole", r.source); err != nil {
		return "", err
	}
	if err := add("Go's standard library", strings.TrimSpace(string(root))); err != nil {
		return "", err
	}
	args := []string{"mod", "download", "-json"}
	for _, dep := range info.Deps {
		m := module(dep)
		args = append(args, m.Path+"@"+m.Version)
	}
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = r.source
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", err
	}
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var m struct{ Path, Version, Dir string }
		if err := dec.Decode(&m); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return "", err
		}
		if err := add(m.Path+" "+m.Version, m.Dir); err != nil {
			return "", err
		}
	}
	path := strings.TrimSuffix(p.path, ".exe") + ".copyright"
	return path, os.WriteFile(path, text.Bytes(), 0o644)
}

// licences returns a module's licence and notice files.
func licences(dir string) ([]byte, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var all []byte
	for _, e := range entries {
		name := strings.ToUpper(strings.TrimSuffix(e.Name(), filepath.Ext(e.Name())))
		if !e.Type().IsRegular() || !slices.Contains([]string{"LICENSE", "LICENCE", "COPYING", "NOTICE", "PATENTS"}, name) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return nil, err
		}
		all = append(all, text...)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("no licence in %s", dir)
	}
	return all, nil
}
