//go:build !unix

package msgstore

// mappable cannot probe the address space on this system, so it assumes a typical size.
func mappable(n int) bool { return n <= maxMap32 }
