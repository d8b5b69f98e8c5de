package main

// The rig compiles this file into cmd/edge.

import (
	"context"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"petiole/internal/base/network"
)

var flaw string // the name of the rig's case; set by the linker

// flawDelay lets the program acknowledge messages first. It is shorter than the rig's trial.
const flawDelay = 12 * time.Second

func init() {
	if os.Getenv("PETIOLE_TRIAL") == "" { // the check of the configuration must pass
		return
	}
	switch flaw {
	case "crash":
		time.AfterFunc(flawDelay, func() { panic("planted flaw") })
	case "hang":
		time.AfterFunc(flawDelay, func() { _ = syscall.Kill(os.Getpid(), syscall.SIGSTOP) })
	case "unlinked":
		network.System = isolated{network.System}
	}
}

// isolated is a network that accepts clients, and reaches no other program.
type isolated struct{ network.Network }

func (isolated) Dial(context.Context, string) (net.Conn, error) { return nil, syscall.ENETUNREACH }

func (isolated) DialPacket(netip.AddrPort) (net.PacketConn, error) { return nil, syscall.ENETUNREACH }

func (isolated) ListenPacket(_, _ string) (net.PacketConn, error) { return nil, syscall.ENETUNREACH }
