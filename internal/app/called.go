package app

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/term"

	"petiole/internal/config"
	"petiole/internal/lazy"
)

// packaged is what packages put before the programs' names: Debian has another hub.
const packaged = "petiole-"

// isPackaged reports whether this process is a program as packages install it.
func isPackaged() bool {
	called := strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe")
	return called == packaged+config.Edge.String() || called == packaged+config.Hub.String()
}

// Called returns the command by which people start p here: edge, or petiole-edge if that is
// how this program, or its sibling, was started.
func Called(p config.Program) string {
	if isPackaged() {
		return packaged + p.String()
	}
	return p.String()
}

// renamed returns a help text with its quoted commands and its examples, lines that begin with the
// program's name, as they are typed here.
func renamed(text string, p config.Program) string {
	name, called := p.String()+" ", Called(p)+" "
	if name == called {
		return text
	}
	text = strings.NewReplacer(`"hub `, `"`+packaged+"hub ", `"edge `, `"`+packaged+"edge ").Replace(text)
	return strings.ReplaceAll(strings.ReplaceAll("\n"+text, "\n  "+name, "\n  "+called), "\n"+name, "\n"+called)[1:]
}

// installedConfig returns the configuration file of the installed service, if this is the
// program that came with it and the file is there: commands that are told nothing else ask
// that service.
func installedConfig(p config.Program) string {
	dir := "/etc"
	if runtime.GOOS == "windows" {
		dir = os.Getenv("ProgramData")
	}
	path := filepath.Join(dir, "petiole", p.String()+".conf")
	if _, err := os.Stat(path); !isPackaged() || errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return path // if this user may not read it, that is what there is to say
}

// quotedCommand finds the commands in advice, such as `hub status`, or in the page's code
// elements. It passes over the configuration block `hub { … }`.
var quotedCommand = lazy.Regexp("(`|<code[^<>]*>)((?:hub|edge) [a-z-])")

// calledInAdvice returns text with its commands as they are typed here. Advice comes from all
// packages and from other machines, so it is renamed where it is shown.
func calledInAdvice(text []byte) []byte {
	if !isPackaged() {
		return text
	}
	return quotedCommand().ReplaceAll(text, []byte("${1}"+packaged+"$2"))
}

// adviceWriter applies calledInAdvice to text for people.
type adviceWriter struct{ io.Writer }

func (w adviceWriter) Write(p []byte) (int, error) {
	if _, err := w.Writer.Write(calledInAdvice(p)); err != nil {
		return 0, err
	}
	return len(p), nil
}

// IsTerminal reports whether a command's output goes to a terminal.
func IsTerminal(out io.Writer) bool {
	if w, ok := out.(adviceWriter); ok {
		out = w.Writer
	}
	f, ok := out.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
