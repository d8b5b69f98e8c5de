//go:build linux

package rig

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// The addresses of a line's ends.
const (
	LineHub  = "192.0.2.1"
	LineEdge = "192.0.2.2"
)

const (
	lineDevice = "line0"
	protocol   = 9 // the offset of that field in an IPv4 header
)

// Line joins the hub's network namespace to the edge's. Some kernels lack netem, so a shaped line
// passes each packet through this process, between two TUN devices.
type Line struct {
	Hub, Edge *Namespace
	// DropUDP and DropTCP make a shaped line discard that protocol's packets, as a firewall does.
	DropUDP, DropTCP atomic.Bool
	// MaxUDP makes it discard larger UDP packets, in bytes with headers. 0 means no limit.
	MaxUDP atomic.Int32
	// UDPRate makes it discard the UDP packets beyond so many bits per second, in each direction. 0 means no limit.
	UDPRate atomic.Int64

	nat nat

	devices []*os.File
	wg      sync.WaitGroup
}

// NewLine creates two namespaces and the line between them.
func NewLine(s Shape) (_ *Line, err error) {
	l := &Line{}
	if l.Hub, err = NewNamespace(); err != nil {
		return nil, err
	}
	if l.Edge, err = NewNamespace(); err != nil {
		l.Hub.Close()
		return nil, err
	}
	if err := l.join(s); err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

func (l *Line) join(s Shape) error {
	if s == (Shape{}) {
		err := l.Hub.Do(func() error {
			return IP(nil, fmt.Sprintf("link add name %s mtu 65535 type veth peer name %[1]s mtu 65535 netns %d", lineDevice, l.Edge.tid))
		})
		if err != nil {
			return err
		}
	} else {
		if err := errors.Join(l.Hub.Do(l.openTUN), l.Edge.Do(l.openTUN)); err != nil {
			return err
		}
		l.carry(s, l.devices[0], l.devices[1])
		l.carry(s, l.devices[1], l.devices[0])
	}
	up := func(addr string) func() error {
		return func() error {
			// Without an IPv6 address the device sends no router solicitations, which would count as traffic.
			_ = IP(nil, "link set dev "+lineDevice+" addrgenmode none") // fails on a kernel without IPv6
			return IP(nil, "address add "+addr+"/24 dev "+lineDevice, "link set dev "+lineDevice+" txqueuelen 10000 up")
		}
	}
	return errors.Join(l.Hub.Do(up(LineHub)), l.Edge.Do(up(LineEdge)))
}

// openTUN creates the line's device in the calling thread's namespace.
func (l *Line) openTUN() error {
	request, err := unix.NewIfreq(lineDevice)
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open /dev/net/tun: %w", err)
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return errors.Join(fmt.Errorf("create a TUN device: %w", err), unix.Close(fd))
	}
	l.devices = append(l.devices, os.NewFile(uintptr(fd), lineDevice))
	return nil
}

// carry passes packets in one direction until the devices are closed.
func (l *Line) carry(s Shape, from, to *os.File) {
	type packet struct {
		data []byte
		due  time.Time
	}
	underWay := make(chan packet, 1<<16)
	l.wg.Go(func() {
		defer close(underWay)
		line, firewall := bottleneck{Shape: s}, bottleneck{Queue: 200 * ms}
		for buf := make([]byte, 1<<16); ; {
			n, err := from.Read(buf)
			if err != nil {
				return
			}
			if l.drops(buf[:n]) || !l.nat.translate(buf[:n], from == l.devices[1]) {
				continue
			}
			if firewall.Rate = int(l.UDPRate.Load()); buf[protocol] == unix.IPPROTO_UDP {
				if _, ok := firewall.pass(time.Now(), n); !ok {
					continue
				}
			}
			if due, ok := line.pass(time.Now(), n); ok {
				underWay <- packet{bytes.Clone(buf[:n]), due}
			}
		}
	})
	l.wg.Go(func() {
		for p := range underWay {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.data) // a device that is down or closed loses the packet
		}
	})
}

func (l *Line) drops(packet []byte) bool {
	most := int(l.MaxUDP.Load())
	return len(packet) <= protocol ||
		packet[protocol] == unix.IPPROTO_UDP && (l.DropUDP.Load() || most > 0 && len(packet) > most) ||
		packet[protocol] == unix.IPPROTO_TCP && l.DropTCP.Load()
}

// Cut makes a shaped line discard all packets, or ends that.
func (l *Line) Cut(on bool) {
	l.DropUDP.Store(on)
	l.DropTCP.Store(on)
}

// SetCongestionControl gives the line's new TCP connections a congestion control. If locked is set, the kernel
// refuses any other, as it does without that one's module.
func (l *Line) SetCongestionControl(name string, locked bool) error {
	if locked {
		name = "lock " + name
	}
	route := func(peer string) func() error {
		return func() error { return IP(nil, "route replace "+peer+" dev "+lineDevice+" congctl "+name) }
	}
	return errors.Join(l.Hub.Do(route(LineEdge)), l.Edge.Do(route(LineHub)))
}

// Bytes returns how many bytes the edge's device has sent and received, with IP headers.
func (l *Line) Bytes() (up, down int64, err error) {
	table, err := os.ReadFile(fmt.Sprintf("/proc/self/task/%d/net/dev", l.Edge.tid))
	if err != nil {
		return 0, 0, err
	}
	_, row, _ := strings.Cut(string(table), lineDevice+":")
	counts := strings.Fields(row)
	if len(counts) < 9 {
		return 0, 0, fmt.Errorf("the edge's namespace has no device %s", lineDevice)
	}
	down, err1 := strconv.ParseInt(counts[0], 10, 64)
	up, err2 := strconv.ParseInt(counts[8], 10, 64)
	return up, down, errors.Join(err1, err2)
}

// Close removes the line and its namespaces.
func (l *Line) Close() {
	for _, d := range l.devices {
		d.Close()
	}
	l.wg.Wait()
	l.Hub.Close()
	l.Edge.Close()
}
