package vfs

// Disk is the file system of a whole store. Databases and the files of WriteFile are real files on
// every Disk, so package os can read them.
type Disk interface {
	FS
	// Size returns the size in bytes of the file system that holds dir, or 0 if it is unknown.
	Size(dir string) int64
	// InMemory reports whether a reboot erases what is written to dir, which need not exist yet.
	InMemory(dir string) bool
	// WriteFile is the function [WriteFile].
	WriteFile(name string, content []byte) error
}

// OSDisk is [OS] as a Disk.
var OSDisk Disk = osFS{}

func (osFS) WriteFile(name string, content []byte) error { return WriteFile(name, content) }

func (osFS) Size(dir string) int64 {
	_, size, err := space(dir)
	if err != nil {
		return 0
	}
	return size
}
