package main

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
)

// zshFunctions is where zsh looks for completions, by the kind of package.
var zshFunctions = map[string]string{"deb": "/usr/share/zsh/vendor-completions", "rpm": "/usr/share/zsh/site-functions"}

// completions writes what `completion SHELL` prints, for a kind of package. The scripts depend only on the
// program's name, because they ask the program. So this machine need not be able to run it.
func completions(kind string, p *program) ([]entry, error) {
	root := &cobra.Command{Use: p.name}
	var bash, zsh, fish bytes.Buffer
	err := errors.Join(root.GenBashCompletionV2(&bash, true), root.GenZshCompletion(&zsh), root.GenFishCompletion(&fish, true))
	var list []entry
	add := func(to string, script *bytes.Buffer) {
		from := filepath.Join(filepath.Dir(p.path), "completion-"+filepath.Base(to))
		err = errors.Join(err, os.WriteFile(from, script.Bytes(), 0o644))
		list = append(list, entry{to, from, 0o644})
	}
	add("/usr/share/bash-completion/completions/"+p.name, &bash)
	add(zshFunctions[kind]+"/_"+p.name, &zsh)
	add("/usr/share/fish/vendor_completions.d/"+p.name+".fish", &fish)
	return list, err
}
