package commands

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/node/ops/admin"
)

// CheckReason returns an error if a closure cannot have that reason.
func CheckReason(reason string) error {
	if strings.TrimSpace(reason) == "" || len(reason) > completeness.MaxReason || !utf8.ValidString(reason) || strings.ContainsRune(reason, 0) {
		return Usage("--close needs a reason of up to %d bytes in UTF-8, such as 'keyed in from the till roll'", completeness.MaxReason)
	}
	return nil
}

// SignOff returns the caller's sign-off.
func SignOff(ctx context.Context, reason string, at time.Time) completeness.SignOff {
	return completeness.SignOff{By: admin.CallerOf(ctx).Login(), At: completeness.Stamp(at), Reason: reason}
}

// Periods reaches this cluster's completeness logs.
type Periods interface {
	// Report has their summaries.
	Report() fleet.Report
	// ClosePeriods first brings them up to date, also for an empty list.
	ClosePeriods([]completeness.Closing) error
}

// SignOffDevice returns the caller's sign-off for the remaining time of an edge's present computer, and where that
// time begins. It is given before any gap is listed, so it needs a computer that has left nothing behind.
func SignOffDevice(ctx context.Context, periods Periods, d *registry.Device, reason string) (none registry.DeviceSignOff, from time.Time, _ error) {
	if err := CheckReason(reason); err != nil {
		return none, from, err
	}
	if err := periods.ClosePeriods(nil); err != nil {
		return none, from, err
	}
	edges := periods.Report().Edges
	i := slices.IndexFunc(edges, func(e fleet.Edge) bool { return e.ID == d.Key })
	switch {
	case i >= 0 && edges[i].Online:
		return none, from, fmt.Errorf("the computer of %q is linked, so nothing is changed: stop its edge, and repeat the command", d.Name)
	case i < 0 || !MaySignOff(&edges[i]):
		cause := "has not stopped cleanly without a backlog or an unfinished summary, nor left outside its hours"
		remedy := "start its edge, and stop it once its last summaries and all else have arrived. If you cannot, leave out --close"
		if i >= 0 && edges[i].Site {
			cause, remedy = "is a site, whose edges may still have messages", "leave out --close"
		}
		return none, from, fmt.Errorf("the computer of %q %s, so nothing is changed: %s, and then fill or close the gap that `hub reconcile %s` shows",
			d.Name, cause, remedy, escape.ShellWord(d.Name))
	}
	return registry.DeviceSignOff{Key: d.Key, SignOff: SignOff(ctx, reason, time.Now())}, edges[i].WaitsSince(), nil
}

// MaySignOff reports whether [SignOffDevice] accepts a computer.
func MaySignOff(e *fleet.Edge) bool {
	return !e.Online && !slices.ContainsFunc(e.Completeness, func(c fleet.Completeness) bool { return !c.MaySignOff })
}
