//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"runtime"
	"sync/atomic"
	"syscall"

	"petiole/internal/base/network"
	"petiole/storage/vfs"
)

// A site keeps filesPerSite descriptors open. Its attempts to connect must leave spareFiles for the stores and the rig.
const filesPerSite, spareFiles = 8, 300

// maxFiles returns this process's limit on open files.
func maxFiles() int {
	var limit syscall.Rlimit
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) // it fails only for another resource
	return int(min(limit.Cur, 1<<30))
}

// bytesPerSite is the most memory that a site takes, including garbage.
const bytesPerSite = 4 << 20

// useHugePages asks for huge pages in the part of the heap that the sites will fill. Each site wakes with cold caches,
// and with small pages, the translation of its addresses takes processor time from the hub.
func useHugePages(sites int) {
	_ = syscall.Madvise(make([]byte, sites*bytesPerSite), syscall.MADV_HUGEPAGE) // the rig also works without them
	runtime.GC()
}

// checkSpare closes a new socket and fails if it has taken a spare descriptor. The system gives out the lowest free one.
func checkSpare(socket io.Closer) error {
	raw, err := socket.(syscall.Conn).SyscallConn()
	spare := false
	if err == nil {
		err = raw.Control(func(fd uintptr) { spare = int(fd) >= maxFiles()-spareFiles })
	}
	if err != nil || spare {
		return errors.Join(syscall.EMFILE, err, socket.Close())
	}
	return nil
}

// line gives a site its own address on loopback, because a hub limits the handshakes from each address.
type line struct {
	network.Network
	ip net.IP
	// offline refuses new sockets. It spares the process the attempts of all sites while the hub is stopped.
	offline *atomic.Bool
}

func (l line) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if l.offline.Load() {
		return nil, syscall.ENETUNREACH
	}
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: l.ip}}
	conn, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return conn, checkSpare(conn)
}

func (l line) ListenPacket(string, string) (net.PacketConn, error) {
	if l.offline.Load() {
		return nil, syscall.ENETUNREACH
	}
	conn, err := net.ListenPacket("udp4", net.JoinHostPort(l.ip.String(), "0"))
	if err != nil {
		return nil, err
	}
	return conn, checkSpare(conn)
}

func (l line) DialPacket(netip.AddrPort) (net.PacketConn, error) { return l.ListenPacket("", "") }

// sparseDisk takes no space for the zeros of a new log, which are 6 MB for each site.
type sparseDisk struct{ vfs.Disk }

func (sparseDisk) InMemory(string) bool { return false }

// Lock saves a descriptor. No other process knows the store.
func (sparseDisk) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

func (d sparseDisk) Open(name string, create bool) (vfs.File, error) {
	f, err := d.Disk.Open(name, create)
	if err != nil {
		return nil, err
	}
	return sparseFile{f}, nil
}

type sparseFile struct{ vfs.File }

func (f sparseFile) Preallocate(size int64) error {
	if had, err := f.Size(); err != nil || had >= size {
		return err
	}
	return f.Truncate(size)
}

func (f sparseFile) WriteAt(p []byte, off int64) (int, error) {
	if isZero(p) && f.hasZeros(len(p), off) {
		return len(p), nil
	}
	return f.File.WriteAt(p, off)
}

func (f sparseFile) hasZeros(n int, off int64) bool {
	block := make([]byte, 16<<10)
	for done := 0; done < n; done += len(block) {
		part := block[:min(len(block), n-done)]
		if _, err := f.ReadAt(part, off+int64(done)); err != nil || !isZero(part) {
			return false
		}
	}
	return true
}

func isZero(p []byte) bool { return bytes.Count(p, []byte{0}) == len(p) }
