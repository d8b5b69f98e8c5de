//go:build linux

package rig

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// listensOn reports whether this very process listens on the TCP port of addr. That is worth
// checking, because a program of another rig may take the port while this one is down.
func (p *Process) listensOn(addr string) (bool, error) {
	_, text, err := net.SplitHostPort(addr)
	if err != nil {
		return false, err
	}
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return false, fmt.Errorf("port of %s: %w", addr, err)
	}
	listeners := map[string]bool{} // the listening sockets, named as the symbolic links in /proc/PID/fd name them
	for _, table := range []string{"tcp", "tcp6"} {
		f, err := os.Open(fmt.Sprintf("/proc/%d/net/%s", p.PID(), table))
		if errors.Is(err, fs.ErrNotExist) {
			continue // the process has ended, or the system has no IPv6
		}
		if err != nil {
			return false, err
		}
		// In each line, the 2nd field is the local address, the 4th the socket's state, and the
		// 10th its inode; see proc_net(5). Address and state are hexadecimal.
		const listen = "0A"
		local := fmt.Sprintf(":%04X", port)
		lines := bufio.NewScanner(f)
		for lines.Scan() {
			if c := strings.Fields(lines.Text()); len(c) > 9 && strings.HasSuffix(c[1], local) && c[3] == listen {
				listeners["socket:["+c[9]+"]"] = true
			}
		}
		f.Close()
		if err := lines.Err(); err != nil {
			return false, err
		}
	}
	fds, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.PID()))
	if err != nil {
		return false, err
	}
	for _, fd := range fds {
		// Ignore errors: a file descriptor that was closed meanwhile is not a listener.
		if to, err := os.Readlink(fd); err == nil && listeners[to] {
			return true, nil
		}
	}
	return false, nil
}
