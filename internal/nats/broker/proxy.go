package broker

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// This file implements the PROXY protocol (haproxy.org, proxy-protocol.txt, sections 2.1 and 2.2).
// A proxy first sends one text or binary header with the client's address. The header precedes TLS
// and is not encrypted.
const (
	proxyText    = "PROXY "
	proxyTextMax = 107 // maximum bytes of a version 1 header, including the line end
	proxyBinary  = "\r\n\r\n\x00\r\nQUIT\n"
	// proxyTimeout is the time allowed for receiving the header.
	proxyTimeout = 10 * time.Second
)

var (
	errProxy    = errors.New("PROXY header")
	errNoProxy  = errors.New("there is no PROXY header")
	errProxyCut = fmt.Errorf("%w: not complete", errProxy)
)

// proxyHeader parses the PROXY header at the start of b, and returns its length and the client's
// address. The address is invalid if the proxy connects on its own behalf, as in a health check. n
// is 0 if b is too short. The error is errNoProxy if b does not begin with a header. It wraps
// errProxy if the header is malformed or unsupported.
func proxyHeader(b []byte) (n int, from netip.AddrPort, err error) {
	is := func(start string) bool { return string(b[:min(len(b), len(start))]) == start[:min(len(b), len(start))] }
	switch {
	case len(b) == 0:
		return 0, from, nil
	case is(proxyText):
		if len(b) < len(proxyText) {
			return 0, from, nil
		}
		return proxyV1(b)
	// Like nats-server, recognise version 2 by its first six bytes. The rest of the signature must
	// then match.
	case is(proxyBinary[:6]):
		if !is(proxyBinary) {
			return 0, from, fmt.Errorf("%w: the version 2 signature is wrong", errProxy)
		}
		return proxyV2(b)
	}
	return 0, from, errNoProxy
}

func proxyV1(b []byte) (n int, from netip.AddrPort, err error) {
	line := b[:min(len(b), proxyTextMax)]
	end := bytes.Index(line, []byte("\r\n"))
	if end < 0 {
		if len(line) == proxyTextMax {
			return 0, from, fmt.Errorf("%w: no line end within %d bytes", errProxy, proxyTextMax)
		}
		return 0, from, nil
	}
	n = end + 2
	f := strings.Fields(string(line[len(proxyText):end]))
	if len(f) > 0 && f[0] == "UNKNOWN" {
		return n, from, nil
	}
	if len(f) != 5 {
		return 0, from, fmt.Errorf("%w: %q does not have five arguments", errProxy, line[:end])
	}
	src, err1 := netip.ParseAddr(f[1])
	dst, err2 := netip.ParseAddr(f[2])
	port, err3 := strconv.ParseUint(f[3], 10, 16)
	_, err4 := strconv.ParseUint(f[4], 10, 16)
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return 0, from, fmt.Errorf("%w: %q: %w", errProxy, line[:end], err)
	}
	four := f[0] == "TCP4"
	if !four && f[0] != "TCP6" || src.Is4() != four || dst.Is4() != four || src.Zone() != "" {
		return 0, from, fmt.Errorf("%w: %q: the addresses do not match the protocol", errProxy, line[:end])
	}
	return n, netip.AddrPortFrom(src.Unmap(), uint16(port)), nil
}

func proxyV2(b []byte) (n int, from netip.AddrPort, err error) {
	const fixed = 16
	if len(b) < fixed {
		return 0, from, nil
	}
	command, family, proto := b[12], b[13]>>4, b[13]&0xf
	n = fixed + int(binary.BigEndian.Uint16(b[14:]))
	var size int // bytes of one address
	switch {
	case command>>4 != 2:
		return 0, from, fmt.Errorf("%w: version %d", errProxy, command>>4)
	case command&0xf > 1:
		return 0, from, fmt.Errorf("%w: command %d", errProxy, command&0xf)
	case command&0xf == 0, family == 0: // a LOCAL command, or an unspecified address family
	case proto != 1:
		return 0, from, fmt.Errorf("%w: transport %d; only TCP is supported", errProxy, proto)
	case family == 1:
		size = 4
	case family == 2:
		size = 16
	default:
		return 0, from, fmt.Errorf("%w: address family %d; only IPv4 and IPv6 are supported", errProxy, family)
	}
	if size > 0 && n < fixed+2*size+4 {
		return 0, from, fmt.Errorf("%w: %d bytes are too short for two addresses", errProxy, n-fixed)
	}
	if len(b) < n {
		return 0, from, nil
	}
	if size > 0 {
		addr, _ := netip.AddrFromSlice(b[fixed : fixed+size])
		from = netip.AddrPortFrom(addr.Unmap(), binary.BigEndian.Uint16(b[fixed+2*size:]))
	}
	return n, from, nil
}

// proxied reads the PROXY header, if there is one, and takes the client's address from it. pre
// holds the bytes that were already read. proxied returns the bytes that it has read beyond the
// header.
func (c *client) proxied(pre []byte) (rest []byte, err error) {
	_ = c.sock.SetReadDeadline(time.Now().Add(proxyTimeout))
	defer func() {
		_ = c.sock.SetReadDeadline(time.Time{})
		if c.closing.Load() { // the connection is closing, and the line above may have cleared its read deadline
			rest, err = nil, errShutdown
		}
	}()
	buf := pre
	var chunk [256]byte // buf grows with the bytes received, not with the announced length
	for {
		n, from, err := proxyHeader(buf)
		switch {
		case errors.Is(err, errNoProxy):
			return buf, nil
		case err != nil:
			return nil, err
		case n > 0:
			if from.IsValid() {
				info := *c.info.Load()
				info.IP, info.Port = from.Addr().String(), int(from.Port())
				c.info.Store(&info)
			}
			return buf[n:], nil
		}
		k, err := c.sock.Read(chunk[:])
		if k == 0 && err != nil {
			return nil, fmt.Errorf("%w: %w", errProxyCut, err)
		}
		buf = append(buf, chunk[:k]...)
	}
}

// addr returns the client's address, for the log.
func (c *client) addr() string {
	if info := c.info.Load(); info.IP != "" {
		return net.JoinHostPort(info.IP, strconv.Itoa(info.Port))
	}
	return c.sock.RemoteAddr().String()
}
