package app

import (
	"context"
	"errors"
	"fmt"
)

// CloseWithin calls closer, and waits until it returns or ctx ends.
func CloseWithin(ctx context.Context, what string, closer func() error) error {
	done := make(chan error, 1)
	go func() { done <- closer() }()
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("close %s: %w", what, err)
		}
		return nil
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("close %s", what), ctx.Err())
	}
}

// ListenError explains why listening on addr failed, and adds the exit code. setting is the flag or
// key that changes the address.
func ListenError(addr, setting string, err error) error { return listenError(addr, setting, err) }
