//go:build linux

package steps

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"petiole/test/faults/rig"
)

// Action is a part of a scenario.
type Action = func(context.Context) error

// Do runs actions in order, until one fails.
func Do(ctx context.Context, actions ...Action) error {
	for _, act := range actions {
		if err := act(ctx); err != nil {
			return err
		}
	}
	return nil
}

// All returns [Do] as an action.
func All(actions ...Action) Action {
	return func(ctx context.Context) error { return Do(ctx, actions...) }
}

// Patience bounds each wait, however slow the machine is.
const Patience = 10 * time.Minute

// Await repeats check until it succeeds. Its pauses leave an emulated processor time for the work.
func Await(ctx context.Context, check Action) error {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	err := check(ctx)
	for err != nil && rig.Pause(ctx, 2*time.Second) == nil {
		if next := check(ctx); ctx.Err() == nil {
			err = next
		}
	}
	return err
}

// Eventually returns [Await] as an action.
func Eventually(check Action) Action {
	return func(ctx context.Context) error { return Await(ctx, check) }
}

// Match fails unless a command's output matches the expression want.
func Match(command, output, want string) error {
	if !regexp.MustCompile(want).MatchString(output) {
		return fmt.Errorf("%s does not print %q:\n%s", command, want, output)
	}
	return nil
}

// Judge prints a good verdict, and returns a bad one.
func Judge(v rig.Verdict) error {
	if !v.OK() {
		return errors.New(v.String())
	}
	fmt.Println(v)
	return nil
}
