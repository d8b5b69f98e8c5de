//go:build !linux

package vfs

import "context"

// Pin only calls remove on this system, which frees a removed file at once.
func Pin(_ context.Context, _ string, remove func() error) error { return remove() }
