//go:build !linux

package vfs

// InMemory reports false, because this system does not tell a RAM disk from others.
func (osFS) InMemory(string) bool { return false }
