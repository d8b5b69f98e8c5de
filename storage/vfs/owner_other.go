//go:build !unix

package vfs

import "os"

// Inherit does nothing: on this system, files inherit their access rights from their directory.
func Inherit(*os.File) error { return nil }

// InheritFrom does nothing.
func InheritFrom(*os.File, string) error { return nil }

func mkdir(dir string) error { return os.Mkdir(dir, 0o700) }
