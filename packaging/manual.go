package main

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// shipped lists the files and directories that come with the programs. configs has the alert rules
// and the dashboard.
var shipped = []string{"README.md", "CHANGELOG.md", "SECURITY.md", "LICENSE", "docs", "configs"}

// writeManual copies the shipped files from source to dir, and lists them.
func writeManual(source, dir string) ([]entry, error) {
	var list []entry
	tree := os.DirFS(source)
	add := func(name string, d fs.DirEntry, err error) error {
		// Other files may lie beside the samples in a checkout, such as keys and stores.
		if err != nil || d.IsDir() || name != "LICENSE" && !slices.Contains(shippedTypes, path.Ext(name)) {
			return err
		}
		text, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		if path.Ext(name) == ".md" {
			text = []byte(unlinkSource(name, string(text)))
		}
		to := filepath.Join(dir, name)
		list = append(list, entry{name, to, 0o644})
		return errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, text, 0o644))
	}
	for _, root := range shipped {
		if err := fs.WalkDir(tree, root, add); err != nil {
			return nil, err
		}
	}
	return list, nil
}

var (
	shippedTypes = []string{".md", ".png", ".svg", ".conf", ".json", ".yml"}
	fileLink     = regexp.MustCompile(`\[([^\[\]]+)\]\(([^):#\s]+)(?:#[^)\s]*)?\)`)
)

// unlinkSource replaces a page's links to files that are not shipped by their paths in the source.
func unlinkSource(page, text string) string {
	return fileLink.ReplaceAllStringFunc(text, func(link string) string {
		m := fileLink.FindStringSubmatch(link)
		label, to := m[1], path.Join(path.Dir(page), m[2])
		top, _, _ := strings.Cut(to, "/")
		switch {
		case slices.Contains(shipped, top):
			return link
		case strings.Trim(label, "`") == to:
			return "`" + to + "` in the source"
		}
		return label + " (`" + to + "` in the source)"
	})
}
