//go:build !linux

package vfs

import "context"

// Pin only calls remove here: the system frees a removed file in one piece.
func Pin(_ context.Context, _ string, remove func() error) error { return remove() }
