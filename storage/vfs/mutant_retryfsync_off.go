//go:build !mutant_retryfsync

package vfs

// retryFsync is true in the mutant that retries a failed sync and trusts the result.
const retryFsync = false
