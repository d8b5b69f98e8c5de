//go:build linux

package rig

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// Period is a row of `hub reconcile --json`. A zero time is an open end.
type Period struct {
	Name, Edge   string
	Since, Until time.Time
	State, Cause string
	Missing      json.Number
}

// Periods has each edge's periods in order.
type Periods []Period

// Within cuts the periods to a range.
func (all Periods) Within(from, to time.Time) (cut Periods) {
	from, to = from.Truncate(time.Microsecond), to.Truncate(time.Microsecond)
	for _, p := range all {
		if p.Since.Before(from) {
			p.Since = from
		}
		if p.Until.IsZero() || p.Until.After(to) {
			p.Until = to
		}
		if p.Since, p.Until = p.Since.UTC(), p.Until.UTC(); p.Since.Before(p.Until) {
			cut = append(cut, p)
		}
	}
	return cut
}

// States returns the successive states of an edge, such as "complete gap waiting".
func (all Periods) States(edge string) string {
	var states []string
	for _, p := range all {
		if p.Edge == edge {
			states = append(states, p.State)
		}
	}
	return strings.Join(slices.Compact(states), " ")
}

// Reconciled is the answer of `hub reconcile --json`.
type Reconciled struct {
	Periods  Periods
	Problems []string
	ExitCode int
}

// ReconcileArgs returns the arguments of hub that ask about a range.
func ReconcileArgs(from, to time.Time, more ...string) []string {
	return append([]string{"reconcile", "--from", from.Format(time.RFC3339Nano), "--to", to.Format(time.RFC3339Nano)}, more...)
}

// Reconcile asks the first node about a range. It fails only if the command prints no answer.
func (r *Region) Reconcile(ctx context.Context, from, to time.Time, more ...string) (Reconciled, error) {
	out, err := r.Command(ctx, append(ReconcileArgs(from, to, more...), "--json")...)
	answer := Reconciled{ExitCode: ExitCode(err)}
	if bad := json.Unmarshal([]byte(out), &answer); bad != nil {
		return answer, errors.Join(err, fmt.Errorf("reconcile prints %q: %w", out, bad))
	}
	answer.Periods = answer.Periods.Within(from, to)
	return answer, nil
}

// ExitCode returns the exit code in an error of [Output], or -1 if the program has not run to its end.
func ExitCode(err error) int {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode()
	}
	if err != nil {
		return -1
	}
	return 0
}
