package cli

import (
	"os"
	"strings"

	"petiole/internal/config"
	"petiole/node"
)

// Invocation is what a launcher must know of a command line.
type Invocation struct {
	Words    []string          // the command's names and arguments
	Flags    map[string]string // by long name
	Serves   bool
	Config   string // the configuration file, if any
	StoreDir string // "" if it is unknown
}

// Has reports whether the flag is given.
func (v Invocation) Has(flag string) bool {
	_, given := v.Flags[flag]
	return given
}

// Is reports whether the command line has that command, such as "storage backup".
func (v Invocation) Is(command string) bool {
	return strings.HasPrefix(strings.Join(v.Words, " ")+" ", command+" ")
}

// Inspect reads a command line without judging it. The flags and the configuration may be those of
// a later version.
func Inspect(p config.Program, args []string) Invocation {
	v := scanArgs(args)
	helps := v.Has("help") || v.Has(helpAll)
	v.Serves = len(v.Words) == 0 && !v.Has("test") && !v.Has("version") && !helps && !v.Has("signal")
	v.Config, v.StoreDir = v.Flags["config"], v.Flags["store_dir"]
	if v.Has("store_dir") {
		return v
	}
	if !v.Serves && !v.Has("config") {
		if v.Has("socket") {
			return v
		}
		v.Config = installedConfig(p)
	}
	cfg := config.Default()
	if v.Config != "" {
		if info, err := os.Stat(v.Config); err != nil || !info.Mode().IsRegular() { // a pipe can be read only once
			return v
		}
		if located := config.Locate(v.Config, p); located != nil {
			cfg = located
		}
	}
	v.StoreDir, _ = node.StoreDir(p, cfg) // the command reports the error
	return v
}

func scanArgs(args []string) Invocation {
	v := Invocation{Flags: map[string]string{}}
	for i := 0; i < len(args); i++ {
		if args[i] == "--" {
			v.Words = append(v.Words, args[i+1:]...)
			break
		}
		if args[i] == "-" || !strings.HasPrefix(args[i], "-") {
			v.Words = append(v.Words, args[i])
			continue
		}
		name, value, hasValue := strings.Cut(strings.TrimLeft(args[i], "-"), "=")
		takesValue := false
		switch spec, letters := lookupFlag(name), splitShortFlags(name); {
		case spec != nil:
			name, takesValue = spec.long, spec.value
		case letters != nil:
			for _, long := range letters {
				v.Flags[strings.TrimPrefix(long, "--")] = ""
			}
		case i+1 < len(args): // as cobra does when it looks for the command
			takesValue = args[i+1] == "-" || !strings.HasPrefix(args[i+1], "-")
		}
		if takesValue && !hasValue && i+1 < len(args) {
			i++
			value = args[i]
		}
		v.Flags[name] = value
	}
	return v
}
