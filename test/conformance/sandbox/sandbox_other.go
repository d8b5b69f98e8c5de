//go:build !linux

package sandbox

import "context"

// Run returns [ErrUnsafe], because the sandbox needs Linux.
func Run(context.Context, Spec) error { return ErrUnsafe }

func initStage(*order) (int, error) { return 1, ErrUnsafe }
