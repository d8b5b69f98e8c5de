package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"petiole/internal/app"
	"petiole/internal/config"
)

// prefixHelp returns a help text with its quoted commands and its examples, lines that begin with the
// program's name, as they are typed here.
func prefixHelp(text string, p config.Program) string {
	name, called := p.String()+" ", app.CommandName(p)+" "
	if name == called {
		return text
	}
	text = strings.NewReplacer(`"hub `, `"`+app.PackagePrefix+"hub ", `"edge `, `"`+app.PackagePrefix+"edge ").Replace(text)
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
	if _, err := os.Stat(path); !app.IsPackaged() || errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return path // if this user may not read it, that is what there is to say
}
