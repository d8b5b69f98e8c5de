package config

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"petiole/internal/lazy"
	"petiole/internal/secret"
)

var lineInMessage = lazy.Regexp(`(?i)^parse error on line (\d+): '(.*)'$|\((?:.*):(\d+):\d+\)$`)

// inInclude matches what the parser says of an included file: its name as it is
// written, and what is wrong with it.
var inInclude = lazy.Regexp(`(?s)^error parsing include file '([^']*)', (.*)$`)

// missing matches what the parser says of an included file that cannot be
// opened.
var missing = lazy.Regexp(`^open .*: ([^:]*?)\.?$`)

// syntax turns an error of the parser, or of opening the file, into a Problem.
func syntax(path string, err error) *Problem {
	p := &Problem{File: path}
	var pathErr *fs.PathError
	if errors.As(err, &pathErr) && pathErr.Path == path {
		p.What = "cannot read the configuration file: " + pathErr.Err.Error()
		p.Remedy = "check the name given with -c"
		if errors.Is(err, fs.ErrPermission) {
			p.Remedy = "let the user that runs the program read it"
		}
		return p
	}
	// What is wrong with an included file stands there.
	for m := inInclude().FindStringSubmatch(err.Error()); m != nil; m = inInclude().FindStringSubmatch(err.Error()) {
		if why := missing().FindStringSubmatch(m[2]); why != nil {
			p.File, p.Line = path, includeLine(path, m[1])
			p.What = fmt.Sprintf("cannot read the included file %s: %s", m[1], why[1])
			p.Remedy = "check its name, which counts from the directory of the file that includes it, and who may read it"
			return p
		}
		path, err = includedPath(path, m[1]), errors.New(m[2])
	}
	p.File = path
	if describeUnparsed(p, err.Error()) {
		return p
	}
	p.What = strings.ReplaceAll(err.Error(), "\n", " ")
	p.Remedy = "check braces, brackets and quotes there"
	if m := lineInMessage().FindStringSubmatch(err.Error()); m != nil {
		for _, i := range []int{1, 3} {
			if m[i] != "" {
				p.Line, _ = strconv.Atoi(m[i])
			}
		}
		switch {
		case strings.HasPrefix(m[2], "Unexpected EOF"):
			p.What = "syntax error: the file ends within a block or a value"
		case strings.HasPrefix(m[2], "Invalid escape character 'u'"):
			p.What = `syntax error: \u is not known here`
			p.Remedy = "write the character itself, such as & for \\u0026"
		case strings.Contains(m[2], "ISO8601"):
			p.What = "syntax error: this begins like a date"
			p.Remedy = "put it in quotes, if it is none"
		case m[2] != "":
			p.What = "syntax error: " + strings.TrimSuffix(m[2], ".")
		case m[3] != "":
			p.What = "syntax error: the file ends within a block or after a key without a value"
		}
	} else if line := unclosedLine(path); line > 0 {
		p.Line = line
	}
	return p
}

// What the parser says of single values, which it quotes whatever they are.
var (
	noVariable  = lazy.Regexp(`(?s)^variable reference for '(.*)' on line (\d+) can not be found$`)
	badVariable = lazy.Regexp(`(?s)^variable reference for '(.*)' on line (\d+) could not be parsed: `)
	badScalar   = lazy.Regexp(`(?s)^(?:integer|float|expected .* but got) '(.*)'(?: is out of the range)?$`)
)

// describeUnparsed describes a value that the parser could not read, without showing it: it
// may be a password that is not in quotes. It reports whether text is about one.
func describeUnparsed(p *Problem, text string) bool {
	if m := noVariable().FindStringSubmatch(text); m != nil {
		p.Line, _ = strconv.Atoi(m[2])
		if secret.Check("$"+m[1]) == nil && secret.MaskKeys(m[1]) == m[1] && !atSecret(p.File, m[1]) {
			p.What, p.Remedy = text, "define the variable in the file, or in the environment"
			return true
		}
		p.What = "a value that begins with $ refers to a variable, and there is none of that name"
		p.Remedy = "put it in quotes, or define the variable"
		return true
	}
	if m := badVariable().FindStringSubmatch(text); m != nil {
		p.Line, _ = strconv.Atoi(m[2])
		p.What = fmt.Sprintf("the value that %s has in the environment cannot be read", m[1])
		p.Remedy = fmt.Sprintf(`put it in quotes there, as in %s='"..."'`, m[1])
		return true
	}
	if m := badScalar().FindStringSubmatch(text); m != nil {
		if file, err := os.ReadFile(p.File); err == nil {
			if i := bytes.Index(file, []byte(m[1])); i >= 0 {
				p.Line = 1 + bytes.Count(file[:i], []byte("\n"))
			}
		}
		p.What, p.Remedy = "a number is too large, or a date is none", "put it in quotes, if it is meant as text"
		return true
	}
	return false
}

// unquoted matches a secret without quotes, up to the next blank.
var unquoted = lazy.Regexp(`(?i)(?:password|pass|token)["']?[ \t]*[:=]?[ \t]*([^"'\s]+)`)

// restOfSecret reports whether what the parser took for a key is what a comma or
// semicolon has cut off a secret on that line.
func restOfSecret(path string, line int, name string) bool {
	text, err := os.ReadFile(path)
	lines := strings.Split(string(text), "\n")
	if err != nil || line < 1 || line > len(lines) {
		return false
	}
	return slices.ContainsFunc(unquoted().FindAllStringSubmatch(lines[line-1], -1), func(m []string) bool {
		return strings.Contains(m[1], ";"+name) || strings.Contains(m[1], ","+name)
	})
}

// atSecret reports whether $name stands at a key for secrets in the file.
func atSecret(path, name string) bool {
	text, err := os.ReadFile(path)
	return err != nil || slices.ContainsFunc(unquoted().FindAllStringSubmatch(string(text), -1), func(m []string) bool {
		return strings.HasPrefix(m[1], "$"+name)
	})
}

// includedPath is where the parser looks for what the file at path includes as
// name.
func includedPath(path, name string) string { return filepath.Join(filepath.Dir(path), name) }

// unclosedLine returns the last line of the file, where a parser that gives no
// position stopped, or 0.
func unclosedLine(path string) int {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0
	}
	return bytes.Count(bytes.TrimRight(text, "\n"), []byte("\n")) + 1
}
