package config

import (
	"os"

	"petiole/internal/lazy"
)

// located matches the settings that tell where a program is, wherever they stand.
var located = lazy.Regexp(`(?im)^[^#\n]*?\b(store_?dir|pid_?file)["']?[ \t]*[:=]?[ \t]*(?:"([^"\n]+)"|'([^'\n]+)'|([^"'\s,;}]+))`)

// Locate reads of a file with mistakes what tells where the program runs that was
// started with it: store directory and pid file. They are found as long as the
// mistakes are elsewhere; nil if nothing is.
func Locate(path string, p Program) *Config {
	c := Default()
	c.Path = path
	if tree, problem := parse(path); problem == nil {
		decodeTree(tree, path, p, c)
	} else {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil
		}
		for _, m := range located().FindAllStringSubmatch(string(text), -1) {
			if name := m[2] + m[3] + m[4]; m[1][0]|0x20 == 's' {
				c.JetStream.Enabled, c.JetStream.StoreDir = true, name
			} else {
				c.PIDFile = name
			}
		}
	}
	if !c.JetStream.Enabled && c.PIDFile == "" {
		return nil
	}
	return c
}
