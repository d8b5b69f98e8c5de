package config

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/nats/access/secret"
)

var lineInMessage = lazyregexp.New(`(?i)^parse error on line (\d+): '(.*)'$|\((?:.*):(\d+):\d+\)$`)

// inInclude matches the parser's error for an included file. It captures the name as written, and
// the inner error.
var inInclude = lazyregexp.New(`(?s)^error parsing include file '([^']*)', (.*)$`)

// missing matches the parser's error for an included file that cannot be opened.
var missing = lazyregexp.New(`^open .*: ([^:]*?)\.?$`)

// syntax turns an error of the parser, or of opening the file, into a Problem. Launchers look
// for nats-server's words "Parse error".
func syntax(path string, err error) *Problem {
	p := &Problem{File: path}
	var pathErr *fs.PathError
	if errors.As(err, &pathErr) && pathErr.Path == path {
		p.What = "cannot read the configuration file: " + pathErr.Err.Error()
		p.Remedy = "check the name given with -c"
		if errors.Is(err, fs.ErrPermission) {
			p.Remedy = "run the command with sudo, or let the user that runs the program read it"
		}
		return p
	}
	// Report a mistake in an included file at its position in that file.
	for m := inInclude().FindStringSubmatch(err.Error()); m != nil; m = inInclude().FindStringSubmatch(err.Error()) {
		if why := missing().FindStringSubmatch(m[2]); why != nil {
			p.File, p.Line = path, includeLine(path, m[1])
			p.What = fmt.Sprintf("cannot read the included file %s: %s", m[1], why[1])
			p.Remedy = "check its name, which is relative to the directory of the file that includes it, and who may read it"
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
			p.What = "Parse error: the file ends within a block or a value"
		case strings.HasPrefix(m[2], "Invalid escape character 'u'"):
			p.What = `Parse error: \u is not known here`
			p.Remedy = "write the character itself, such as & for \\u0026"
		case strings.Contains(m[2], "ISO8601"):
			p.What = "Parse error: this begins like a date"
			p.Remedy = "put it in quotes if it is not a date"
		case m[2] != "":
			p.What = "Parse error: " + strings.TrimSuffix(m[2], ".")
		case m[3] != "":
			p.What = "Parse error: the file ends within a block or after a key without a value"
		}
	} else if line := unclosedLine(path); line > 0 {
		p.Line = line
	}
	if line, m := findLine(path, p.Line, unquotedAmount()); line > 0 {
		p.Line, p.What, p.Remedy = line, "Parse error: "+needsQuotes, quoteAmount(m)
	} else if line, _ := findLine(path, p.Line, numberWithComma()); line > 0 {
		p.Line, p.What, p.Remedy = line, "Parse error: "+numberIsCut, writeWithoutComma
	} else if line, _ := findLine(path, p.Line, numberAtListEnd()); line > 0 {
		p.Line, p.What, p.Remedy = line, "Parse error: a number cannot touch the ] of a list", "put a blank between them"
	}
	return p
}

// numberWithComma matches a key whose value begins like 1,000, outside quotes and comments.
var numberWithComma = lazyregexp.New(`^(?:[^#"']|"[^"]*")*[A-Za-z_][ \t]*[:=][ \t]*\d+,\d`)

// numberAtListEnd matches a list that ends with a number. The parser takes the bracket for a part of the value.
var numberAtListEnd = lazyregexp.New(`^[^#"']*\[(?:[^#"'\]]*[, \t])?\d+\]`)

// findLine returns the first line of a file that matches, up to line last, and the submatches. It returns 0 if none does.
func findLine(path string, last int, pattern *regexp.Regexp) (line int, match []string) {
	text, _ := reread(path) // an unreadable file has no such line
	lines := strings.Split(string(text), "\n")
	for i, l := range lines[:min(last, len(lines))] {
		if m := pattern.FindStringSubmatch(l); m != nil {
			return i + 1, m
		}
	}
	return 0, nil
}

// unquotedAmount matches a budget whose number ends for the parser at a point, a comma or a blank.
var unquotedAmount = lazyregexp.New(`^[^#]*?\b(monthly|rate)[ \t]*[:=]?[ \t]*(\d+(?:(?:[.,]\d+)+ ?| )[A-Za-z/]+)`)

const (
	needsQuotes       = "a value with a point, a comma or a blank needs quotes"
	numberIsCut       = "a number ends at its first comma"
	writeWithoutComma = "write it without one, in a smaller unit if it has decimals"
	secretIsCut       = "a password or token without quotes ends at its first comma or semicolon"
)

// thousands matches an amount such as 1,000MB.
var thousands = lazyregexp.New(`^[1-9]\d{0,2}(?:,\d{3})+\D+$`)

// quoteAmount returns the remedy for a match of [unquotedAmount].
func quoteAmount(match []string) string {
	key, amount := match[1], match[2]
	if thousands().MatchString(amount) { // in quotes, the commas would still be ambiguous
		amount = strings.ReplaceAll(amount, ",", "")
	}
	return fmt.Sprintf("write %s: %q", key, amount)
}

// These match the parser's errors for single values, which quote the value even if it is a secret.
var (
	noVariable  = lazyregexp.New(`(?s)^variable reference for '(.*)' on line (\d+) can not be found$`)
	badVariable = lazyregexp.New(`(?s)^variable reference for '(.*)' on line (\d+) could not be parsed: `)
	badScalar   = lazyregexp.New(`(?s)^(?:integer|float|expected .* but got) '(.*)'(?: is out of the range)?$`)
)

// describeUnparsed fills in p if text is the parser's error for a single value, and reports whether
// it is. It omits the value, which may be an unquoted password.
func describeUnparsed(p *Problem, text string) bool {
	if m := noVariable().FindStringSubmatch(text); m != nil {
		p.Line, _ = strconv.Atoi(m[2])
		if strings.IndexAny(m[1], "{(") == 0 {
			p.What, p.Remedy = "${NAME} and $(NAME) are not replaced", writeVariable
			return true
		}
		if secret.Check("$"+m[1]) == nil && secret.MaskKeys(m[1]) == m[1] && !atSecret(p.File, m[1]) {
			p.What, p.Remedy = text, "define the variable in the file, or in the environment"
			return true
		}
		p.What = "a value that begins with $ refers to a variable, and there is none of that name"
		p.Remedy = "put it in quotes, or define the variable"
		if placeholder().MatchString("$" + m[1]) { // in quotes, its name would be the secret
			p.Remedy = "define the variable"
		}
		return true
	}
	if m := badVariable().FindStringSubmatch(text); m != nil {
		p.Line, _ = strconv.Atoi(m[2])
		p.What = fmt.Sprintf("the value that %s has in the environment cannot be read", m[1])
		p.Remedy = fmt.Sprintf(`put it in quotes there, as in %s='"..."'`, m[1])
		return true
	}
	if m := badScalar().FindStringSubmatch(text); m != nil {
		if file, err := reread(p.File); err == nil {
			if i := bytes.Index(file, []byte(m[1])); i >= 0 {
				p.Line = 1 + bytes.Count(file[:i], []byte("\n"))
			}
		}
		p.What, p.Remedy = "a number is too large, or a date is invalid", "put it in quotes, if it is meant as text"
		return true
	}
	return false
}

// unquoted matches a secret without quotes, up to the next blank.
var unquoted = lazyregexp.New(`(?i)(?:password|pass|token|postgres(?:ql)?://)["']?[ \t]*[:=]?[ \t]*([^"'\s]+)`)

// cutValues are the values of one line that lack quotes, so that the parser may take their rest for a key.
type cutValues struct {
	secrets []string
	amount  []string // the match of [unquotedAmount], or nil
}

// restOfSecret reports whether name follows a comma or a semicolon in a secret.
func (c cutValues) restOfSecret(name string) bool {
	return slices.ContainsFunc(c.secrets, func(s string) bool { return strings.Contains(s, ";"+name) || strings.Contains(s, ","+name) })
}

// cutValueIndex has the cutValues by file and line. It reads a file once, however many keys are unknown.
type cutValueIndex struct{ files map[string]map[int]cutValues }

func (x *cutValueIndex) at(path string, line int) cutValues {
	if x.files == nil {
		x.files = map[string]map[int]cutValues{}
	}
	if x.files[path] == nil {
		x.files[path] = findCutValues(path)
	}
	return x.files[path][line]
}

func findCutValues(path string) map[int]cutValues {
	text, _ := reread(path) // an unreadable file has none
	found := map[int]cutValues{}
	for i, line := range strings.Split(string(text), "\n") {
		c := cutValues{amount: unquotedAmount().FindStringSubmatch(line)}
		for _, m := range unquoted().FindAllStringSubmatch(line, -1) {
			c.secrets = append(c.secrets, m[1])
		}
		if c.amount != nil || c.secrets != nil {
			found[i+1] = c
		}
	}
	return found
}

// atSecret reports whether $name is the value of a password or token key in the file.
func atSecret(path, name string) bool {
	text, err := reread(path)
	return err != nil || slices.ContainsFunc(unquoted().FindAllStringSubmatch(string(text), -1), func(m []string) bool {
		return strings.HasPrefix(m[1], "$"+name)
	})
}

// includedPath returns the path at which the parser looks for name when the file at path includes
// it.
func includedPath(path, name string) string { return filepath.Join(filepath.Dir(path), name) }

// unclosedLine returns the number of the file's last line, or 0. It is the position for parser
// errors that have none.
func unclosedLine(path string) int {
	text, err := reread(path)
	if err != nil {
		return 0
	}
	return bytes.Count(bytes.TrimRight(text, "\n"), []byte("\n")) + 1
}
