package registry

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/waves"
	"petiole/node/ops/admin"
)

// The keys of the rollout's entries.
const (
	orderKey = "rollout/order"
	trialKey = "rollout/trial/" // followed by the device's public key
)

// maxRecordedResults bounds the history's entries about one edge's trials under one order. Otherwise an
// edge could push all other entries out.
const maxRecordedResults = 3

// applyRollout returns the rollout after those of the entries that concern it.
func applyRollout(r *waves.Rollout, entries []Entry) (*waves.Rollout, error) {
	var c waves.Change
	for _, e := range entries {
		var into any
		switch key, isTrial := strings.CutPrefix(e.Key, trialKey); {
		case isTrial && e.Value == nil:
			c.Set(key, nil)
		case isTrial:
			c.Set(key, &waves.Trial{})
			into = c.Trials[key]
		case e.Key == orderKey:
			c.Order = &waves.Order{}
			into = c.Order
		}
		if into == nil || e.Value == nil {
			continue
		}
		if err := json.Unmarshal(e.Value, into); err != nil {
			return nil, fmt.Errorf("%s: %w", e.Key, err)
		}
	}
	return r.Apply(c), nil
}

func (s *state) rolloutEntries(c waves.Change, now time.Time) (entries []Entry) {
	if c.Order != nil {
		entries = append(entries, entry(orderKey, s.rollout.Stamped(*c.Order, now)))
	}
	for key, t := range c.Trials {
		if t == nil {
			entries = append(entries, Entry{Key: trialKey + key})
		} else {
			entries = append(entries, entry(trialKey+key, t))
		}
	}
	return entries
}

// Rollout returns the rollout as this node knows it, and a channel that its next change closes.
func (r *Registry) Rollout() (*waves.Rollout, <-chan struct{}) {
	s := r.state.Load()
	return s.rollout, s.rolloutSuperseded
}

// Changed returns a channel that the registry's next change closes.
func (r *Registry) Changed() <-chan struct{} { return r.state.Load().superseded }

// Edited returns a channel that the next change of a known device closes. The join of a new edge leaves it open.
func (r *Registry) Edited() <-chan struct{} { return r.state.Load().deviceSuperseded }

// CheckPattern returns an error unless an edge or an open invitation matches a rollout's pattern.
func (r *Registry) CheckPattern(pattern string) error {
	r.CatchUp()
	_, err := r.state.Load().matchingNames(pattern, r.now())
	return err
}

func (s *state) matchingNames(pattern string, now time.Time) (names []string, _ error) {
	for _, t := range matching(s.targets(now), pattern) {
		names = append(names, t.Name)
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("no invited edge and no open invitation matches %.200q: `hub edges` lists them; an edge with a login takes no upgrades from the hub", pattern)
	}
	return slices.Compact(names), nil
}

// StartRollout replaces the rollout. It sets the order's ID and time.
func (r *Registry) StartRollout(by admin.Caller, o waves.Order) error {
	return r.change(func(s *state, now time.Time) ([]Entry, error) {
		names, err := s.matchingNames(o.Pattern, now)
		if err != nil {
			return nil, err
		}
		o.ID, o.Started, o.Literal = rand.Text()[:12], now, slices.Contains(names, o.Pattern)
		event := Event{By: by, Command: "upgrade", Pattern: o.Pattern, Edges: names, Changes: []string{"to " + o.Manifest.Version}}
		if o.Hours != "" {
			event.Changes = append(event.Changes, "at "+string(o.Hours))
		}
		return append(s.rolloutEntries(s.rollout.Start(o), now), s.record(now, event)...), nil
	})
}

// PauseRollout applies [waves.Rollout.Pause].
func (r *Registry) PauseRollout(by admin.Caller) error {
	return r.steerRollout(by, "upgrade --stop", (*waves.Rollout).Pause)
}

// ResumeRollout applies [waves.Rollout.Resume].
func (r *Registry) ResumeRollout(by admin.Caller) error {
	return r.steerRollout(by, "upgrade --resume", (*waves.Rollout).Resume)
}

func (r *Registry) steerRollout(by admin.Caller, command string, decide func(*waves.Rollout) waves.Change) error {
	return r.change(func(s *state, now time.Time) ([]Entry, error) {
		ro := s.rollout
		if ro.ID == "" {
			return nil, errors.New("no upgrade has been started: start one with `hub edges upgrade PATTERN FILE`")
		}
		c := decide(ro)
		if c.Empty() {
			return nil, nil
		}
		names, _ := s.matchingNames(ro.Pattern, now) // all may be revoked by now
		event := Event{By: by, Command: command, Pattern: ro.Pattern, Edges: names, Changes: []string{"to " + ro.Manifest.Version}}
		return append(s.rolloutEntries(c, now), s.record(now, event)...), nil
	})
}

// AdvanceRollout stores a decision about trials, and returns it. decide gets the latest rollout, and is
// called again if another node has changed the registry.
func (r *Registry) AdvanceRollout(ctx context.Context, decide func(*waves.Rollout, time.Time) waves.Change) (c waves.Change, err error) {
	entries := func(s *state, now time.Time) ([]Entry, error) {
		c = decide(s.rollout, now)
		if event := results(c); len(event.Changes) > 0 {
			return append(s.rolloutEntries(c, now), s.record(now, event)...), nil
		}
		return s.rolloutEntries(c, now), nil
	}
	if r.replica != nil {
		err = r.changeShared(ctx, entries)
	} else {
		err = r.change(entries)
	}
	return c, err
}

// results describes the trials that a change ends, for the history. It leaves out the reasons, which
// may quote an edge's log.
func results(c waves.Change) Event {
	event := Event{Command: "upgrade"}
	for _, t := range c.Trials {
		if t == nil || t.Results > maxRecordedResults || t.State != fleet.UpgradeDone && t.State != fleet.UpgradeFailed {
			continue
		}
		event.Edges = append(event.Edges, t.Name)
		event.Changes = append(event.Changes, fmt.Sprintf("%s to %s: %s", cmp.Or(t.From, "?"), t.To, t.State))
	}
	slices.Sort(event.Edges)
	slices.Sort(event.Changes)
	event.Changes = slices.Compact(event.Changes)
	if c.Order != nil {
		event.Changes = append(event.Changes, "the rollout has stopped")
	}
	return event
}
