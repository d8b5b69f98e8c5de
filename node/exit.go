// Package node is the runtime that both programs and package leaf share. It starts, reloads and
// stops the broker, the JetStream engine, the link and the admin socket, and it handles logging,
// signals and exit codes. The command line is in package cli. The edge links this package, so it
// must not import the hub's packages.
package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"petiole/internal/config"
	"petiole/storage"
	"petiole/storage/vfs"
)

// Exit codes follow sysexits.h where it has a matching code. They are documented in
// docs/reference/operating.md and must not change.
const (
	ExitOK          = 0
	ExitFailure     = 1  // any failure without a more specific code
	ExitNotWell     = 2  // status --check found a severe problem, or hub verify found replicas that differ
	ExitUsage       = 64 // wrong command line
	ExitData        = 65 // invalid input, such as a truncated invitation token
	ExitUnavailable = 69 // cannot listen on an address, or no running server answers
	ExitCannotStore = 73 // the store directory cannot be created, opened or locked
	ExitStorage     = 74 // reading, writing or syncing the store failed; restart recovers
	ExitRestart     = 75 // the program has stopped so that its service manager starts another version
	ExitRefused     = 77 // the hub does not let this edge join, or refuses the login of --hub
	ExitConfig      = 78 // wrong configuration
)

// Error is an error that carries the program's exit code.
type Error struct {
	Code int
	Err  error
}

// Error returns the message of the cause.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Exit gives err an exit code. It returns nil for a nil err.
func Exit(code int, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Code: code, Err: err}
}

// ExitCode returns the exit code of a program that ends with err.
func ExitCode(err error) int {
	var e *Error
	var c *config.Error
	switch {
	case err == nil:
		return ExitOK
	case errors.As(err, &e):
		return e.Code
	case errors.As(err, &c):
		return ExitConfig
	}
	return ExitFailure
}

// IsCrash reports whether an error that ends the program counts as a crash. The program's storage code
// or the disk has then failed, and no setting or lack of room is the cause.
func IsCrash(err error) bool { return ExitCode(err) == ExitStorage && !vfs.IsNoSpace(err) }

// readOnlyRemedy names systemd first, because the packages' units make nearly all directories read-only.
const readOnlyRemedy = "under systemd add the directory to the unit's ReadWritePaths; otherwise mount it for writing"

// StoreError explains why the store directory dir could not be opened.
func StoreError(dir string, err error) error {
	switch {
	case errors.Is(err, storage.ErrLocked):
		return Exit(ExitCannotStore, fmt.Errorf("store directory %s is %w: stop it, or choose another directory with -sd", dir, storage.ErrLocked))
	case errors.Is(err, syscall.EROFS):
		return Exit(ExitCannotStore, fmt.Errorf("cannot write to store directory %s: %s, or choose another directory with -sd (%w)", dir, readOnlyRemedy, err))
	case errors.Is(err, fs.ErrPermission):
		return Exit(ExitCannotStore, fmt.Errorf("cannot write to store directory %s: let this user write there, or choose another directory with -sd (%w)", dir, err))
	case errors.Is(err, fs.ErrNotExist):
		return Exit(ExitCannotStore, fmt.Errorf("store directory %s cannot be created: choose another one with -sd (%w)", dir, err))
	case errors.Is(err, syscall.ENOTDIR), errors.Is(err, fs.ErrExist): // launchers look for these words of nats-server
		return Exit(ExitCannotStore, fmt.Errorf("%s: storage directory is not a directory: choose another one with -sd (%w)", dir, err))
	case errors.Is(err, storage.ErrFormat):
		return Exit(ExitCannotStore, fmt.Errorf("store directory %s has been used by another version of the program, and is left as it is (%w), or choose another directory with -sd", dir, err))
	case errors.Is(err, storage.ErrCorrupt):
		return Exit(ExitStorage, fmt.Errorf("store directory %s holds corrupt data: keep a copy of it, and start with an empty directory or a backup (%w)", dir, err))
	}
	return Exit(ExitStorage, fmt.Errorf("cannot open store directory %s: %w", dir, err))
}

// resolverError explains why the directory of account JWTs could not be opened.
func resolverError(dir string, err error) error {
	if errors.Is(err, syscall.EROFS) {
		err = fmt.Errorf("%w; %s", err, readOnlyRemedy)
	}
	return Exit(ExitCannotStore, fmt.Errorf("resolver: open directory %s: %w", dir, err))
}

// fileError explains why the file or directory that a setting names cannot be written. flag and key
// are the setting's names on the command line and in the configuration file.
func fileError(flag, key, path string, err error) error {
	var pathErr *fs.PathError
	var linkErr *os.LinkError
	switch {
	case errors.As(err, &pathErr):
		err = pathErr.Err
	case errors.As(err, &linkErr):
		err = linkErr.Err
	}
	remedy := "choose another one"
	switch {
	case errors.Is(err, fs.ErrNotExist):
		remedy = "the directory must exist"
	case errors.Is(err, syscall.EROFS):
		remedy = readOnlyRemedy
	case errors.Is(err, fs.ErrPermission):
		remedy = "let this user write there, or choose another one"
	}
	return Exit(ExitConfig, fmt.Errorf("%s (%s): cannot write %s: %w; %s", flag, key, path, err, remedy))
}

// listenError explains why listening on addr failed. setting is the flag or key that changes the
// address.
func listenError(addr, setting string, err error) error {
	remedy := "choose another one with " + setting
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		remedy = "another program listens there: stop it, or choose another port with " + setting
	case errors.Is(err, syscall.EACCES):
		remedy = "this user may not listen there: choose a port above 1023 with " + setting
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		remedy = "this machine has no such address: choose another one with -a"
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno // keep only the errno, because the wrapping errors just repeat the address
	}
	return Exit(ExitUnavailable, fmt.Errorf("cannot listen on %s: %w; %s", addr, err, remedy))
}
