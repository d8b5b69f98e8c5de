//go:build !linux

package pgtest

import "syscall"

// programDir finds nothing, so no server exists outside Linux.
func programDir() string { return "" }

func attributes() *syscall.SysProcAttr { return nil }

func handOver(string) error { return nil }

// Pause needs Linux.
func (*Server) Pause() {}

// Resume needs Linux.
func (*Server) Resume() {}
