// Package release defines a signed release of the edge: its manifest, its signature and its file.
//
// The signature covers the manifest, and the manifest has the hash of each program. So the hub, the
// link and the disk need no trust.
package release

import (
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"
)

// Platform names the system that this program was built for.
const Platform = runtime.GOOS + "-" + runtime.GOARCH

// Limits and defaults of a manifest.
const (
	MaxManifest  = 4 << 10
	MaxProgram   = 256 << 20 // packed or unpacked
	MinTrial     = time.Second
	DefaultTrial = 10 * time.Minute
	MaxTrial     = 24 * time.Hour
)

// The reasons for which an edge refuses a release.
var (
	ErrSignature = errors.New("the release's signature is wrong")
	ErrKey       = errors.New("the release is signed with a key that this edge does not trust")
	ErrNotHigher = errors.New("the release is not higher than the edge's version")
	ErrFrom      = errors.New("the edge's version is too old for this release")
	ErrPlatform  = errors.New("the release has no program for the edge's platform")
	ErrHash      = errors.New("the program differs from the signed one")
)

// Manifest describes a release. Readers ignore fields that they do not know.
type Manifest struct {
	Version  string        `json:"version"`
	From     string        `json:"from"`             // the oldest version that can be the fallback
	Oldest   string        `json:"oldest,omitempty"` // the release's [Oldest]; empty if it links with every hub
	Trial    time.Duration `json:"trial"`            // how long the program must be linked before it is confirmed
	Programs []Program     `json:"programs"`
}

// Program describes the edge for one platform. Hashes are SHA-256, in lower-case hexadecimal.
type Program struct {
	Platform     string `json:"platform"`
	Size         int64  `json:"size"` // packed with zstd, as it crosses the line
	Hash         string `json:"hash"`
	UnpackedSize int64  `json:"unpacked_size"`
	UnpackedHash string `json:"unpacked_hash"`
}

// Program returns the program for a platform.
func (m Manifest) Program(platform string) (Program, bool) {
	i := slices.IndexFunc(m.Programs, func(p Program) bool { return p.Platform == platform })
	if i < 0 {
		return Program{}, false
	}
	return m.Programs[i], true
}

// For returns the program that upgrades an edge, or the reason why the release does not suit it.
// Only a higher version suits, so that a hub cannot bring back an old flaw.
func (m Manifest) For(version, platform string) (Program, error) {
	p, found := m.Program(platform)
	switch {
	case Compare(m.Version, version) <= 0:
		return Program{}, fmt.Errorf("%w; sign a version above %s", ErrNotHigher, version)
	case Compare(version, m.From) < 0:
		return Program{}, fmt.Errorf("%w; upgrade it to %s first", ErrFrom, m.From)
	case !found:
		return Program{}, fmt.Errorf("%w, %s", ErrPlatform, platform)
	}
	return p, nil
}

// CheckLink returns an error if an edge with the release could not link with this program, or with another
// node of its hub. lowest is the lowest version among the hub's nodes.
func (m Manifest) CheckLink(lowest string) error {
	switch {
	case TooOld(m.Version):
		return fmt.Errorf("the hub would refuse an edge of %s: sign a release of %s or later", m.Version, Oldest)
	case m.Oldest != "" && precedes(lowest, m.Oldest):
		return fmt.Errorf("an edge of %s needs a hub of %s or later, and this one runs %.40q: upgrade all its nodes first", m.Version, m.Oldest, lowest)
	}
	return nil
}

func parseManifest(text []byte) (Manifest, error) {
	var m Manifest
	if len(text) > MaxManifest {
		return m, fmt.Errorf("it is larger than %d bytes", MaxManifest)
	}
	if err := json.Unmarshal(text, &m); err != nil {
		return m, err
	}
	return m, m.check()
}

// check also makes the manifest's texts safe in file names, subjects and terminals.
func (m Manifest) check() error {
	if err := m.CheckTerms(); err != nil {
		return err
	}
	if len(m.Programs) == 0 {
		return errors.New("it has no program")
	}
	seen := map[string]bool{}
	for _, p := range m.Programs {
		if err := p.Check(); err != nil {
			return err
		}
		if seen[p.Platform] {
			return fmt.Errorf("it has two programs for %s", p.Platform)
		}
		seen[p.Platform] = true
	}
	return nil
}

// Check returns an error if the description is malformed.
func (p Program) Check() error {
	switch {
	case p.Platform == "" || !consistsOf(p.Platform, "abcdefghijklmnopqrstuvwxyz0123456789-"):
		return fmt.Errorf("platform %.40q is malformed", p.Platform)
	case min(p.Size, p.UnpackedSize) <= 0 || max(p.Size, p.UnpackedSize) > MaxProgram:
		return fmt.Errorf("the program for %s is empty or larger than %d MiB", p.Platform, MaxProgram>>20)
	case !isHash(p.Hash) || !isHash(p.UnpackedHash):
		return fmt.Errorf("the program for %s has a malformed hash", p.Platform)
	}
	return nil
}

// CheckTerms checks what the signer chooses: the versions and the trial's length.
func (m Manifest) CheckTerms() error {
	if err := errors.Join(CheckVersion(m.Version), CheckVersion(m.From)); err != nil {
		return err
	}
	if err := CheckVersion(m.Oldest); err != nil && m.Oldest != "" {
		return err
	}
	if Compare(m.From, m.Version) >= 0 {
		return fmt.Errorf("version %s is not above its oldest fallback, %s", m.Version, m.From)
	}
	if m.Trial < MinTrial || m.Trial > MaxTrial {
		return fmt.Errorf("a trial of %v is not between %v and %v", m.Trial, MinTrial, MaxTrial)
	}
	return nil
}

func isHash(s string) bool { return len(s) == 64 && consistsOf(s, "0123456789abcdef") }

func consistsOf(s, letters string) bool { return strings.Trim(s, letters) == "" }

// TrialLimit is the time after which an edge's guard ends a trial that is not confirmed. Even a
// short trial needs time to start and to link.
func TrialLimit(trial time.Duration) time.Duration { return max(3*trial, trial+time.Minute) }
