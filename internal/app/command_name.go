package app

import (
	"io"
	"os"
	"path/filepath"
	"strings"

	"petiole/internal/config"
	"petiole/internal/lazy"
)

// packaged is what packages put before the programs' names: Debian has another hub.
const PackagePrefix = "petiole-"

// isPackaged reports whether this process is a program as packages install it.
func IsPackaged() bool {
	called := strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe")
	return called == PackagePrefix+config.Edge.String() || called == PackagePrefix+config.Hub.String()
}

// CommandName returns the command by which people start p here: edge, or petiole-edge if that is
// how this program, or its sibling, was started.
func CommandName(p config.Program) string {
	if IsPackaged() {
		return PackagePrefix + p.String()
	}
	return p.String()
}

// quotedCommand finds the commands in advice, such as `hub status`, or in the page's code
// elements. It passes over the configuration block `hub { … }`.
var quotedCommand = lazy.Regexp("(`|<code[^<>]*>)((?:hub|edge) [a-z-])")

// prefixCommands returns text with its commands as they are typed here. Advice comes from all
// packages and from other machines, so it is renamed where it is shown.
func prefixCommands(text []byte) []byte {
	if !IsPackaged() {
		return text
	}
	return quotedCommand().ReplaceAll(text, []byte("${1}"+PackagePrefix+"$2"))
}

// adviceWriter applies calledInAdvice to text for people.
type AdviceWriter struct{ io.Writer }

func (w AdviceWriter) Write(p []byte) (int, error) {
	if _, err := w.Writer.Write(prefixCommands(p)); err != nil {
		return 0, err
	}
	return len(p), nil
}
