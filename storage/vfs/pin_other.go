//go:build !linux

package vfs

import "context"

// Pin does nothing here: the system frees a removed file in one piece.
func Pin(string) (release func(ctx context.Context)) { return func(context.Context) {} }
