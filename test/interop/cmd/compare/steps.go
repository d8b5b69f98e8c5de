package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
)

// step is one operation on both servers: a verb (verbs.go) and its arguments.
type step struct {
	verb string
	args object
}

// String formats the step as a line of a case file.
func (s step) String() string {
	if len(s.args) == 0 {
		return s.verb
	}
	return s.verb + " " + text(s.args)
}

// printCase formats the steps as the contents of a case file, which can be run again.
func printCase(steps []step) string {
	var b strings.Builder
	for _, s := range steps {
		fmt.Fprintln(&b, s)
	}
	return b.String()
}

// readCase reads the steps from a case file. Each line has one step: a verb and a JSON object.
// Lines that begin with # are comments.
func readCase(path string) ([]step, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return parseCase(path, f)
}

func parseCase(path string, r io.Reader) ([]step, error) {
	var steps []step
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 1<<20)
	for n := 1; lines.Scan(); n++ {
		line := strings.TrimSpace(lines.Text())
		if line == "" || line[0] == '#' {
			continue
		}
		verb, args, _ := strings.Cut(line, " ")
		s := step{verb: verb, args: object{}}
		if verbs[verb] == nil && siteVerbs[verb] == nil {
			return nil, fmt.Errorf("%s:%d: unknown verb %q", path, n, verb)
		}
		if args != "" {
			d := json.NewDecoder(strings.NewReader(args))
			d.UseNumber() // do not decode numbers as float64, which is too imprecise for large sequences
			if err := d.Decode(&s.args); err != nil {
				return nil, fmt.Errorf("%s:%d: %w", path, n, err)
			}
		}
		steps = append(steps, s)
	}
	return steps, lines.Err()
}

// decode converts a step's arguments into a value of type T.
func decode[T any](args object) (v T, err error) {
	err = json.Unmarshal([]byte(text(args)), &v)
	return v, err
}

// without returns a copy of o without the given keys.
func without(o object, keys ...string) object {
	c := object{}
	maps.Copy(c, o)
	for _, k := range keys {
		delete(c, k)
	}
	return c
}

func sortedKeys[V any](o map[string]V) []string { return slices.Sorted(maps.Keys(o)) }

// inJSON round-trips the steps through their text form, so that generated and parsed steps are
// identical.
func inJSON(steps []step) []step {
	out, err := parseCase("drawn", strings.NewReader(printCase(steps)))
	if err != nil {
		panic(err) // a bug in the generator
	}
	return out
}

// comment prefixes the continuation lines of text with "# ", so that a case file does not read them
// as steps.
func comment(text string) string { return strings.ReplaceAll(text, "\n", "\n# ") }
