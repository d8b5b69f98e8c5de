//go:build !unix

package peering

import "io"

// tryWriter returns nil, because every write may block on this system.
func tryWriter(io.Writer) func([]byte) int { return nil }
