package config

import (
	"cmp"
	"slices"
	"strings"
)

// Locate extracts the store directory and the pid file from a configuration file that has mistakes,
// so that commands can still find the running program. It returns nil if it finds neither.
func Locate(path string, p Program) *Config {
	text, err := reread(path)
	if err != nil {
		return nil
	}
	c := Default()
	c.Path = path
	if tree, problem := parse(path, text); problem == nil {
		decodeTree(tree, path, p, c)
	} else {
		d := &decoder{}
		top := d.scan(path, text)
		c.JetStream.StoreDir = d.lastText(top, map[*node]bool{}, "store_dir", "storedir")
		c.PIDFile = d.lastText(top, map[*node]bool{}, "pid_file", "pidfile")
		c.JetStream.Enabled = c.JetStream.StoreDir != ""
	}
	if !c.JetStream.Enabled && c.JetStream.StoreDir == "" && c.PIDFile == "" {
		return nil
	}
	return c
}

// lastText returns the value of the last key with one of the names, or "". It searches at any depth,
// because a brace may be missing. An unknown variable yields its reference, which is no store's path.
func (d *decoder) lastText(block *node, visited map[*node]bool, names ...string) string {
	if visited[block] { // variables share their items
		return ""
	}
	visited[block] = true
	replaced := map[string]bool{}
	for _, n := range slices.Backward(block.items) {
		if replaced[n.key] {
			continue
		}
		replaced[n.key] = true
		if n.text != "" && slices.Contains(names, strings.ToLower(n.key)) {
			text, _ := d.text(n.parse(n.key))
			return cmp.Or(text, n.text)
		}
		if text := d.lastText(n, visited, names...); text != "" {
			return text
		}
	}
	return ""
}
