//go:build linux

package rig

import (
	"context"
	"errors"
	"fmt"
	"regexp"
)

// Swap replaces a computer as 0.5 and 0.6 advised, up to [Region.SwitchOff], and returns the new one. It calls sell
// for both computers while both run.
func (r *Region) Swap(ctx context.Context, program, name string, old *Site, sell func(*Site) error) (*Site, error) {
	line, err := r.Command(ctx, "edges", "replace", name)
	if err != nil {
		return nil, err
	}
	if _, err := r.Command(ctx, "edges", "collect", name); err != nil {
		return nil, err
	}
	s, err := r.JoinShop(ctx, program, name+"-new", line)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(sell(s), sell(old)); err != nil {
		return nil, err
	}
	return s, r.SwitchOff(ctx, name, old)
}

// SwitchOff stops the old computer once it has delivered. The caller ends the collection.
func (r *Region) SwitchOff(ctx context.Context, name string, old *Site) error {
	if err := AwaitMatch(ctx, name+` \(old\) +in step`, r.Command, "edges"); err != nil {
		return err
	}
	return errors.Join(old.AwaitDelivered(ctx), old.Edge.Stop(StopTimeout))
}

// AwaitDelivered waits until the edge's only export has no backlog.
func (s *Site) AwaitDelivered(ctx context.Context) error {
	return AwaitMatch(ctx, `in step +\d+ +\d+ +0 `, s.EdgeCommand, "export", "ls")
}

// AwaitMatch repeats a command until it succeeds with an output that matches a regular expression.
func AwaitMatch(ctx context.Context, pattern string, command func(context.Context, ...string) (string, error), args ...string) error {
	want := regexp.MustCompile(pattern)
	return Retry(ctx, func(ctx context.Context) error {
		if out, err := command(ctx, args...); err != nil || !want.MatchString(out) {
			return errors.Join(err, fmt.Errorf("the output of %q does not match %q:\n%s", args, pattern, out))
		}
		return nil
	})
}
