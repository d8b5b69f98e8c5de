// Command packaging builds the release files: Debian and RPM packages and an archive for each Linux
// architecture, and an archive for Windows.
//
//	cd packaging && go run . -version 1.2.3 -out /tmp/petiole
//
// With -sign it also writes the file with which a hub upgrades its edges; see docs/reference/upgrades.md.
//
// The same commit and Go version give the same bytes on every machine.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/Masterminds/semver/v3"

	signed "petiole/internal/fleet/release"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		if !errors.Is(err, flag.ErrHelp) {
			fmt.Fprintln(os.Stderr, "packaging:", err)
		}
		os.Exit(1)
	}
}

// release is one version that is being packaged.
type release struct {
	version *semver.Version
	source  string    // the repository's root
	out     string    // where packages go
	work    string    // directory for intermediate files
	when    time.Time // the date of all files: the commit's
	manual  []entry   // the manual and the sample configurations
	signer  *signer   // nil without -sign
}

func run(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("packaging", flag.ContinueOnError)
	version := fs.String("version", "", "`version` of the packages, such as 1.2.3 or 1.3.0-rc.1; the programs show it with -v")
	out := fs.String("out", "", "`directory` for the packages; made if there is none")
	source := fs.String("source", "..", "the repository's root `directory`")
	only := fs.String("targets", "", "make packages for these only, `names` with commas between: "+strings.Join(names(targets), ", "))
	keyFile := fs.String("new-key", "", "only write a new signing key to this `file`, and print its public key")
	sign := fs.String("sign", "", "also write a release for \"hub edges upgrade\", signed with the key in this `file`")
	trial := fs.Duration("trial", signed.DefaultTrial, "with -sign: how long an edge must be linked before it keeps the release")
	from := fs.String("from", signed.Oldest, "with -sign: the oldest `version` that may take the release")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if *keyFile != "" {
		if fs.NFlag()+fs.NArg() > 1 {
			return errors.New("usage: go run . -new-key FILE")
		}
		return newKey(*keyFile)
	}
	if fs.NArg() > 0 || *out == "" {
		return errors.New("usage: go run . -version 1.2.3 -out DIRECTORY")
	}
	v, err := semver.StrictNewVersion(strings.TrimPrefix(*version, "v"))
	if err != nil {
		return fmt.Errorf("-version %q: %w; accepted: three numbers such as 1.2.3, and what semver.org allows behind them", *version, err)
	}
	if signed.TooOld(v.String()) {
		return fmt.Errorf("-version %s: programs refuse each other below %s; choose a higher number", v, signed.Oldest)
	}
	chosen, err := choose(*only)
	if err != nil {
		return err
	}
	r := &release{version: v}
	switch {
	case *sign == "" && (*trial != signed.DefaultTrial || *from != signed.Oldest):
		return errors.New("-trial and -from need -sign")
	case *sign == "":
	case !slices.ContainsFunc(chosen, func(t target) bool { return t.os == "linux" }):
		return errors.New("-sign: only edges on Linux take upgrades; add a Linux target")
	default:
		if r.signer, err = newSigner(*sign, signed.Manifest{Version: v.String(), From: *from, Oldest: signed.Oldest, Trial: *trial}); err != nil {
			return fmt.Errorf("-sign: %w", err)
		}
	}
	if r.source, err = filepath.Abs(*source); err != nil {
		return err
	}
	if r.out, err = filepath.Abs(*out); err != nil {
		return err
	}
	if err := os.MkdirAll(r.out, 0o755); err != nil {
		return err
	}
	if r.work, err = os.MkdirTemp("", "petiole-packaging-"); err != nil {
		return err
	}
	defer os.RemoveAll(r.work)
	if r.manual, err = writeManual(r.source, filepath.Join(r.work, "manual")); err != nil {
		return fmt.Errorf("the manual: %w", err)
	}
	for _, t := range chosen {
		if err := r.pack(ctx, t); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
	}
	if err := r.signer.write(r.out); err != nil {
		return err
	}
	return r.sums()
}

// pack makes all packages for one target.
func (r *release) pack(ctx context.Context, t target) error {
	var all []*program
	for _, role := range roles {
		p, err := r.build(ctx, t, role)
		if err != nil {
			return err
		}
		if err := r.signer.add(t, p); err != nil {
			return err
		}
		all = append(all, p)
	}
	if err := r.archive(t, all); err != nil {
		return err
	}
	if t.os != "linux" {
		return nil
	}
	for _, p := range all {
		if err := r.linuxPackages(t, p); err != nil {
			return err
		}
	}
	return nil
}
