package node

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
)

// writePID writes the pid file, unless path is empty. It only logs a failure. The directory may be gone
// after a reboot, or the disk may be full, and neither is a reason to refuse clients.
func (n *Node) writePID(path string) {
	if path == "" {
		return
	}
	if err := os.WriteFile(path, []byte(strconv.Itoa(os.Getpid())+"\n"), 0o644); err != nil {
		n.Log.Warn("pid file not written", "error", fileError("-P", "pid_file", path, err))
	}
}

// removePID removes the pid file if it holds this process's ID. It leaves alone the file of a
// process that started later, and devices such as /dev/null. Errors are ignored, because the
// directory may no longer be writable.
func removePID(path string) {
	if path == "" || !isFile(path) {
		return
	}
	if text, err := os.ReadFile(path); err == nil && strings.TrimSpace(string(text)) == strconv.Itoa(os.Getpid()) {
		_ = os.Remove(path)
	}
}

// samePath reports whether two paths are equal or name the same existing file.
func samePath(a, b string) bool {
	one, err := os.Stat(a)
	other, err2 := os.Stat(b)
	return a == b || err == nil && err2 == nil && os.SameFile(one, other)
}

// isFile reports whether path is a regular file, and not a device, pipe, directory or symbolic
// link.
func isFile(path string) bool {
	fi, err := os.Lstat(path)
	return err == nil && fi.Mode().IsRegular()
}

// portsFile returns the path of the ports file in dir. As with nats-server, its name consists of
// the program's name and the process ID.
func portsFile(dir string) string {
	exe := filepath.Base(os.Args[0])
	return filepath.Join(dir, fmt.Sprintf("%s_%d.ports", exe, os.Getpid()))
}

// ports is the content of a ports file.
type ports struct {
	NATS       []string `json:"nats,omitempty"` // URLs for clients
	WebSocket  []string `json:"websocket,omitempty"`
	MQTT       []string `json:"mqtt,omitempty"`
	LeafNodes  []string `json:"leafnodes,omitempty"`
	Cluster    []string `json:"cluster,omitempty"`    // URL for routes
	Monitoring []string `json:"monitoring,omitempty"` // URL of the HTTP listener
	Edges      []string `json:"edges,omitempty"`      // URLs for edges
}

// writePorts writes the ports file, unless dir is empty.
func (n *Node) writePorts(dir string) error {
	if dir == "" {
		return nil
	}
	doc := ports{NATS: []string{n.Broker.ClientURL()}}
	if url := n.Broker.URL(broker.ConnWebSocket); url != "" {
		doc.WebSocket = []string{url}
	}
	if url := n.Broker.URL(broker.ConnMQTT); url != "" {
		doc.MQTT = []string{url}
	}
	if url := n.leafURL(); url != "" {
		doc.LeafNodes = []string{url}
	}
	if routes := n.describeCluster(); routes != nil {
		doc.Cluster = []string{"nats://" + broker.DialAddr(routes.Addr)}
	}
	if n.web != nil {
		doc.Monitoring = []string{n.web.URL()}
	}
	if link := n.listener.Load(); link != nil {
		var st admin.Status
		link.Describe(&st)
		if st.Edges != nil {
			doc.Edges = []string{"quic://" + st.Edges.Addr}
		}
	}
	text, err := json.Marshal(doc)
	if err == nil {
		// Write and rename, so that a script that waits for the file never reads part of it.
		tmp := portsFile(dir) + ".new"
		if err = os.WriteFile(tmp, text, 0o644); err == nil {
			err = os.Rename(tmp, portsFile(dir))
		}
	}
	if err != nil {
		return fileError("--ports_file_dir", "ports_file_dir", portsFile(dir), err)
	}
	return nil
}

func (n *Node) removePorts(dir string) {
	if path := portsFile(dir); dir != "" && isFile(path) {
		_ = os.Remove(path)
	}
}
