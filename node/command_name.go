package node

import (
	"io"
	"os"
	"path/filepath"
	"strings"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/config"
)

// PackagePrefix precedes the programs' names in distribution packages, because Debian already has a
// program called hub.
const PackagePrefix = "petiole-"

// IsPackaged reports whether this process was started under its packaged name.
func IsPackaged() bool {
	called := strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe")
	return called == PackagePrefix+config.Edge.String() || called == PackagePrefix+config.Hub.String()
}

// CommandName returns the name by which users run p on this machine: "edge" or "hub", with
// [PackagePrefix] if this process was started under its packaged name.
func CommandName(p config.Program) string {
	if IsPackaged() {
		return PackagePrefix + p.String()
	}
	return p.String()
}

// quotedCommand matches a command that is quoted in a message for the user, such as `hub status`,
// or in a <code> element of the web page. It does not match the configuration block `hub { … }`.
var quotedCommand = lazyregexp.New("(`|<code[^<>]*>)((?:hub|edge) [a-z-])")

// prefixCommands rewrites the commands that are quoted in text, such as `hub status` to
// `petiole-hub status`, if the program was installed under the name with that prefix. Such texts
// come from many packages and from other machines, so they are rewritten only when they are
// printed.
func prefixCommands(text []byte) []byte {
	if !IsPackaged() {
		return text
	}
	return quotedCommand().ReplaceAll(text, []byte("${1}"+PackagePrefix+"$2"))
}

// AdviceWriter rewrites quoted commands in the text written to it, such as `hub status` to
// `petiole-hub status`, if the program runs under its packaged name.
type AdviceWriter struct{ io.Writer }

func (w AdviceWriter) Write(p []byte) (int, error) {
	if _, err := w.Writer.Write(prefixCommands(p)); err != nil {
		return 0, err
	}
	return len(p), nil
}
