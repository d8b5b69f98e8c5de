// Package reshape gives an MQTT message the topic and the payload with which it may leave for another broker.
package reshape

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"petiole/internal/base/lazyregexp"
)

// Topic is a template such as "acme/{1}/{3...}". {N} is a level of the message's topic, and {N...} the levels from
// that one on. The empty template keeps the topic.
type Topic string

var placeholder = lazyregexp.New(`\{([1-9][0-9]{0,2})(\.\.\.)?\}`)

// Check returns an error unless the template gives a topic for each one that the filter matches.
func (t Topic) Check(filter string) error {
	text := string(t)
	if strings.ContainsAny(placeholder().ReplaceAllString(text, ""), "{}+#") {
		return errors.New("it takes no wildcards, and only placeholders such as {1} and {3...}")
	}
	fixed, open := strings.Count(filter, "/")+1, strings.HasSuffix(filter, "#")
	if open {
		fixed--
	}
	for _, m := range placeholder().FindAllStringSubmatch(text, -1) {
		n, _ := strconv.Atoi(m[1])
		switch rest := m[2] != ""; {
		case rest && !strings.HasSuffix("/"+text, "/"+m[0]), rest && strings.Count(text, "...}") > 1:
			return fmt.Errorf("%s must be its whole last level", m[0])
		case n > fixed && (!rest || !open || n > fixed+1 || text == m[0]):
			return fmt.Errorf("not every topic of %q has level %d", filter, n)
		}
	}
	return nil
}

// Apply returns the new name of a topic that matches the checked filter.
func (t Topic) Apply(name string) string {
	if t == "" {
		return name
	}
	levels := strings.Split(name, "/")
	var out strings.Builder
	for text := string(t); ; {
		before, after, found := strings.Cut(text, "{")
		if !found {
			return out.String() + text
		}
		var inner string
		inner, text, _ = strings.Cut(after, "}")
		digits, rest := strings.CutSuffix(inner, "...")
		n, _ := strconv.Atoi(digits)
		switch {
		case n > len(levels): // "a/#" matches "a" too
			return strings.TrimSuffix(out.String()+before, "/")
		case rest:
			out.WriteString(before + strings.Join(levels[n-1:], "/"))
		default:
			out.WriteString(before + levels[n-1])
		}
	}
}

// Image returns a filter that matches the new names of all the topics of the checked filter.
func (t Topic) Image(filter string) string {
	levels := strings.Split(t.Apply(filter), "/")
	for i, level := range levels {
		if strings.Contains(level, "+") {
			levels[i] = "+"
		}
	}
	return strings.Join(levels, "/")
}
