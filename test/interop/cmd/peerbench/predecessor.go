package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"petiole/test/faults/rig"
)

// With -predecessor, the programs of the previous release take turns with the others.

const (
	peerPredecessor = "predecessor"
	// tolerated is by which part a figure may be worse than the predecessor's.
	tolerated = 0.1
)

// buildPredecessor builds the programs that the options do not name.
func (o *options) buildPredecessor(ctx context.Context, dir string) error {
	var errs []error
	for program, path := range map[string]*string{"edge": &o.old.Edge, "hub": &o.old.Hub} {
		if *path == "" {
			built, err := rig.BuildPredecessor(ctx, dir, program)
			*path, errs = built, append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// runPeer is runOnce for any peer, including the predecessor.
func runPeer(ctx context.Context, c benchCase, peer string, binaries map[string]string, work string, o *options) ([]metric, error) {
	if peer != peerPredecessor {
		return runOnce(ctx, c, peer, binaries[peer], work, o)
	}
	old := *o
	old.edge, old.hub = o.old.Edge, o.old.Hub
	return runOnce(ctx, c, peerPetiole, old.edge, work, &old)
}

// comparePredecessor prints each speed beside the predecessor's, and returns how many are a tenth worse.
func (r *report) comparePredecessor(w io.Writer) (worse int) {
	medians := r.medians()
	byName := func(a, b key) int { return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.metric, b.metric)) }
	for _, k := range slices.SortedFunc(maps.Keys(medians), byName) {
		f := medians[k]
		now, before := median(f.peers[peerPetiole]), median(f.peers[peerPredecessor])
		if now == 0 || before == 0 || f.Better == "" || !isSpeed(f.Unit) {
			continue
		}
		verdict := ""
		if f.Better == "more" && now < before*(1-tolerated) || f.Better == "less" && now > before*(1+tolerated) {
			verdict, worse = "  WORSE", worse+1
		}
		fmt.Fprintf(w, "%s, %s: %s %s, the predecessor %s (%.2f)%s\n", k.name, k.metric, figure(now), f.Unit, figure(before), now/before, verdict)
	}
	return worse
}

// isSpeed reports whether a unit is that of a rate, or of the time for each message. Single times vary too much.
func isSpeed(unit string) bool { return strings.HasSuffix(unit, "/s") || strings.HasPrefix(unit, "us") }
