//go:build !unix

package storagetool

// ownFileSystem returns false: on this system a directory can always be replaced.
func ownFileSystem(string) bool { return false }
