//go:build !mutant_copy

package service

import (
	"context"

	"petiole/internal/jetstream/command"
)

// splitCopy does nothing. In the mutant it moves the position into a record of its own.
func splitCopy(context.Context, *driver, *command.Copy) error { return nil }
