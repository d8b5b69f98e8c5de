package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"petiole/internal/config"
	"petiole/node"
)

// prefixHelp adds "petiole-" to the commands in a help text, if the program runs under its packaged
// name. It changes quoted commands, and example lines that begin with the program's name.
func prefixHelp(text string, p config.Program) string {
	name, called := p.String()+" ", node.CommandName(p)+" "
	if name == called {
		return text
	}
	text = strings.NewReplacer(`"hub `, `"`+node.PackagePrefix+"hub ", `"edge `, `"`+node.PackagePrefix+"edge ").Replace(text)
	return strings.ReplaceAll(strings.ReplaceAll("\n"+text, "\n  "+name, "\n  "+called), "\n"+name, "\n"+called)[1:]
}

// installedConfig returns the configuration file of the installed service, or "" if this program is
// not packaged or the file does not exist. Commands use it when no flag says where the server is.
func installedConfig(p config.Program) string {
	dir := "/etc"
	if runtime.GOOS == "windows" {
		dir = os.Getenv("ProgramData")
	}
	path := filepath.Join(dir, "petiole", p.String()+".conf")
	if _, err := os.Stat(path); !node.IsPackaged() || errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return path // return the path even if the file is unreadable, so that loading it reports the permission error
}
