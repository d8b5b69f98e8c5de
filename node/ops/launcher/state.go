// Package launcher starts the releases that an edge has received from its hub. They lie in the
// store, and the installed program is their launcher. README.md describes the design.
//
// A launcher stays installed while releases come and go. So the files and variables of this package
// must keep their formats.
package launcher

import (
	"errors"
	"time"

	"petiole/internal/fleet/release"
	"petiole/internal/jetstream/formats"
)

// State is the content of the state file. An older launcher drops the fields that it does not know,
// so new facts need a file of their own.
type State struct {
	Confirmed *Release       `json:"confirmed,omitempty"`
	Upgrade   Upgrade        `json:"upgrade,omitzero"` // the latest one
	Tries     map[string]int `json:"tries,omitempty"`  // restarts for each program, by [Release.Name]; a confirmation keeps only its own
}

// Release identifies a program in the store.
type Release struct {
	Version string          `json:"version"`
	Program release.Program `json:"program"`
}

// Step says how far an upgrade has come.
type Step string

// The steps. The launcher writes Tried, and the running edge all others.
const (
	Staged    Step = "staged"    // the program is on disk, and accepts the configuration
	Go        Step = "go"        // the edge restarts for the trial
	Tried     Step = "tried"     // the trial has begun; each later start runs the fallback
	Confirmed Step = "confirmed" // the trial has succeeded
	Failed    Step = "failed"
)

// Upgrade is an edge's way to one release.
type Upgrade struct {
	Step     Step          `json:"step"`
	Order    string        `json:"order"` // the ID of the hub's order
	Release  Release       `json:"release"`
	Key      string        `json:"key"` // the signer
	Trial    time.Duration `json:"trial"`
	Accepted bool          `json:"accepted,omitempty"` // by `edge upgrade accept`

	// These fields are set at Go.
	Boot     string    `json:"boot,omitempty"`   // the kernel's boot ID
	Config   string    `json:"config,omitempty"` // see [Process.ConfigHash]
	Time     time.Time `json:"time,omitzero"`    // set again at Failed
	Fallback Fallback  `json:"fallback,omitzero"`

	Reason Reason `json:"reason,omitzero"` // why it has failed
}

// Fallback describes the program that ran before a trial.
type Fallback struct {
	Version string          `json:"version"`
	Formats formats.Version `json:"formats"` // the newest that it can read
	// Working lists the parts that worked. Only they can fail the trial.
	Working []string `json:"working,omitempty"`
}

// Reason says why an upgrade waits, is refused or has failed.
type Reason struct {
	Phrase string `json:"phrase"`           // has nothing of the shop's, so the hub may always read it
	Detail string `json:"detail,omitempty"` // as confidential as the log
}

// maxDetail limits [Reason.Detail], in bytes.
const maxDetail = 4 << 10

// Because returns a reason whose detail is an error's text.
func Because(phrase string, err error) Reason {
	text := err.Error()
	return Reason{Phrase: phrase, Detail: text[:min(len(text), maxDetail)]}
}

func (r Reason) String() string {
	if r.Detail == "" {
		return r.Phrase
	}
	return r.Phrase + ": " + r.Detail
}

// Above returns the confirmed release if it is higher than the version, or else nil.
func (s State) Above(version string) *Release {
	if s.Confirmed == nil || release.Compare(s.Confirmed.Version, version) <= 0 {
		return nil
	}
	return s.Confirmed
}

// check keeps paths and control characters out of the programs' names. Root reads a file that the
// service has written.
func (s State) check() (err error) {
	if s.Confirmed != nil {
		err = s.Confirmed.check()
	}
	if s.Upgrade.Step != "" {
		err = errors.Join(err, s.Upgrade.Release.check())
	}
	return err
}

func (r Release) check() error {
	return errors.Join(release.CheckVersion(r.Version), r.Program.Check())
}

// Name returns the name of the program's file.
func (r Release) Name() string { return "edge-" + r.Version + "-" + r.Program.UnpackedHash[:16] }
