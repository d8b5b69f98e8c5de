package config

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/nats-io/nats-server/v2/conf"

	"petiole/internal/base/saved"
)

// parse parses the text of the file at path, and the files that it includes. It first checks for
// input that would crash or confuse the parser.
func parse(path string, text []byte) (tree map[string]any, _ *Problem) {
	if p := new(sourceChecker).check(path, text, nil); p != nil {
		return nil, p
	}
	var err error
	rest := saved.Text(text)
	// The parser resolves includes only when it reads the file itself.
	switch marked := hasMark(text); {
	case !marked && regular(path):
		tree, err = conf.ParseFileWithChecks(path)
	case len(includes(rest)) == 0:
		tree, err = conf.ParseWithChecks(string(rest))
	case marked:
		return nil, bomProblem(path)
	default:
		return nil, &Problem{File: path, What: "a configuration from a pipe cannot include files", Remedy: "send their text through the pipe too"}
	}
	if err != nil {
		return nil, syntax(path, err)
	}
	return tree, checkSize(path, tree)
}

const remedyForEmpty = "put its contents back; if it is meant to configure nothing, write a comment into it"

// hasMark reports whether a file begins with a byte-order mark.
func hasMark(file []byte) bool { return !bytes.Equal(saved.Text(file), file) }

// isUTF16 reports whether a file begins like UTF-16, with or without a mark. Such a configuration is refused,
// because the parser opens included files itself, and cannot decode them.
func isUTF16(file []byte) bool {
	if len(file) < 2 {
		return false
	}
	return hasMark(file[:2]) || (file[0] == 0) != (file[1] == 0) // the mark of UTF-8 has three bytes
}

func utf16Problem(path string) *Problem {
	return &Problem{File: path, What: "the file is in UTF-16", Remedy: "save it as UTF-8: iconv -f UTF-16 -t UTF-8"}
}

func bomProblem(path string) *Problem {
	return &Problem{File: path, Line: 1, What: "the file begins with a byte-order mark", Remedy: `save it as UTF-8 without one ("without BOM")`}
}

func isBlank(text []byte) bool { return len(bytes.Trim(text, "\x00 \t\r\n")) == 0 }

func emptyProblem(path string) *Problem {
	return &Problem{File: path, What: "the file is empty, as a power cut or a full disk may leave it", Remedy: remedyForEmpty, Serious: true}
}

// sourceChecker follows the includes of one configuration.
type sourceChecker struct{ followed int }

// check checks a file and its includes for UTF-16, empty files, byte-order marks, depth and include
// cycles. The parameter from lists the chain of files that included this one.
func (c *sourceChecker) check(path string, text []byte, from []string) *Problem {
	switch {
	case isUTF16(text):
		return utf16Problem(path)
	case isBlank(text) && regular(path) && (len(from) == 0 || bytes.IndexByte(text, 0) >= 0): // an empty include gets a warning later
		return emptyProblem(path)
	case isBlank(text) && isPipe(path):
		return &Problem{File: path, What: "the pipe is empty", Remedy: "check the command that fills it"}
	case len(from) > 0 && hasMark(text):
		return bomProblem(path)
	}
	from = append(from, filepath.Clean(path))
	s := skim(text)
	if s.tooDeep > 0 {
		return &Problem{File: path, Line: s.tooDeep, What: fmt.Sprintf("over %d blocks and lists lie inside each other", maxDepth), Remedy: "close the brackets"}
	}
	for _, in := range s.includes {
		next := includedPath(path, in.name)
		if i := slices.Index(from, next); i >= 0 {
			p := &Problem{File: path, Line: in.line, Key: "include", What: "the file includes itself", Remedy: "remove it"}
			if i < len(from)-1 {
				p.What, p.Remedy = in.name+" includes this file, directly or through others", "remove it here or there"
			}
			return p
		}
		c.followed++
		if c.followed > maxIncludes {
			what := fmt.Sprintf("the configuration includes files more than %d times", maxIncludes)
			return &Problem{File: path, Line: in.line, Key: "include", What: what, Remedy: "include each file once"}
		}
		if isPipe(next) {
			return &Problem{File: path, Line: in.line, Key: "include", What: in.name + " is a pipe", Remedy: "include a file, or send the whole configuration through the pipe"}
		}
		text, err := os.ReadFile(next)
		if err != nil {
			continue // skip an unreadable file: if the text really is an include directive, the parser reports the error
		}
		if p := c.check(next, text, from); p != nil {
			return p
		}
	}
	return nil
}

// regular reports whether path is a regular file. A device such as /dev/null is empty on purpose.
func regular(path string) bool {
	fi, err := os.Stat(path)
	return err == nil && fi.Mode().IsRegular()
}

func isPipe(path string) bool {
	fi, err := os.Stat(path)
	return err == nil && fi.Mode()&os.ModeNamedPipe != 0
}

// reread reads a file again, to explain a mistake. A pipe would be empty, or wait for a writer.
func reread(path string) ([]byte, error) {
	if !regular(path) {
		return nil, os.ErrInvalid
	}
	return os.ReadFile(path)
}

// included is an include directive of a file.
type included struct {
	name string
	line int
}

// includes lists the include directives in a text.
func includes(text []byte) []included { return skim(text).includes }

// skim scans a text without following its includes.
func skim(text []byte) *scanner {
	s := &scanner{text: string(text)}
	s.block(&node{}, true)
	return s
}

// includeLine returns the line of the file that includes name, or 0.
func includeLine(path, name string) int {
	text, _ := reread(path) // an unreadable file yields 0
	for _, in := range includes(text) {
		if in.name == name {
			return in.line
		}
	}
	return 0
}
