// Package health defines what can be wrong with a program or an edge. One table has each [Kind] of
// problem. Components report a [Condition] for each present problem, and every view filters that list.
//
// A state is computed, and ends when its component no longer returns it. An event has happened, and
// stays for a while or until an operator acknowledges it.
//
// The package has no clock and does no I/O.
package health

import (
	"math"
	"slices"
	"strings"
	"time"
)

// Code identifies a kind. Scripts and alert rules depend on it, so it is never renamed.
type Code string

// Severity is what a condition does to `status --check`.
type Severity string

// The severities.
const (
	Note    Severity = "note"    // exit code 0
	Warning Severity = "warning" // exit code 1
	Severe  Severity = "severe"  // exit code 2: the program refuses messages, or does not deliver them
)

// Traits say which views select a kind.
type Traits uint8

// The traits.
const (
	// Readiness kinds fail the node's /healthz.
	Readiness Traits = 1 << iota
	// Link kinds fail /healthz/exports. A hub finds most of them itself, in the figures of its edges.
	Link
	// Trial kinds count against a release on trial.
	Trial
	// Minor warnings come after the others.
	Minor
	// Loss kinds say that acknowledged messages are missing. They come before the other warnings.
	Loss
)

// Values of [Kind.Lasts].
const (
	Day                             = 24 * time.Hour
	UntilAcknowledged time.Duration = math.MaxInt64
)

// Kind is a row of the table.
type Kind struct {
	Code     Code
	Severity Severity
	// Title and Remedy are all that a hub shows of an edge that shares no details.
	// In the table, Remedy has {edge} for the edge's program, and {status} for its command `status`.
	Title, Remedy string
	template      string // Remedy as the table has it
	// After is how long a state must last on a link before the edge reports it.
	After time.Duration
	// Lasts is how long an event stays after its last occurrence. It is 0 for a state.
	Lasts  time.Duration
	Traits Traits
}

var (
	table  []*Kind
	byCode = map[Code]*Kind{}
)

func (k *Kind) remedy(program, status string) string {
	return strings.ReplaceAll(strings.ReplaceAll(k.template, "{edge}", program), "{status}", status)
}

// Program names the program that advice must name at an edge. A site runs the program hub.
func Program(site bool) string {
	if site {
		return "hub"
	}
	return "edge"
}

// define adds a row to the table.
func define(k Kind) Code {
	k.template = k.Remedy
	k.Remedy = k.remedy("edge", "status")
	table, byCode[k.Code] = append(table, &k), &k
	return k.Code
}

// Kinds returns the table. The caller must not change its rows.
func Kinds() []*Kind { return slices.Clone(table) }

// Known reports whether the table has the code. A later version may report one that it lacks.
func (c Code) Known() bool { return byCode[c] != nil }

// Kind returns the code's row, or that of [Other].
func (c Code) Kind() *Kind {
	if k := byCode[c]; k != nil {
		return k
	}
	return byCode[Other]
}

// Has reports whether the code's kind has any of these traits.
func (c Code) Has(t Traits) bool { return c.Kind().Traits&t != 0 }
