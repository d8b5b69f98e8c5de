package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"petiole/internal/fleet/plan"
)

// ParseExports validates the exports of a plan from the hub by the same rules as the exports in a
// configuration file. It returns them in their original order, with canonical settings.
func ParseExports(list []plan.Export) ([]Export, error) {
	var exports exportList
	d := &decoder{program: Edge, keepCommas: true, planned: true}
	for i, x := range list {
		block := blockOf(x)
		if unwritable(slices.Collect(maps.Values(block))) {
			return nil, errors.New("exports: a name cannot be written to a configuration file; use letters and digits")
		}
		exports.add(d, value{raw: block, key: fmt.Sprintf("exports[%d]", i), line: i}) // the line only orders the problems
	}
	if len(d.problems) > 0 {
		return nil, (&Error{Problems: d.problems}).sorted()
	}
	return exports.list, nil
}

// blockOf returns the keys and values of x in the decoder's types.
func blockOf(x plan.Export) map[string]any {
	block := maps.Collect(x.Given())
	block["subjects"], block["to"] = x.Subjects, x.To
	if len(x.Except) > 0 {
		block["except"] = x.Except
	}
	if x.Stream != "" {
		block["stream"] = x.Stream
	}
	for key, raw := range block {
		if texts, ok := raw.([]string); ok {
			items := make([]any, len(texts))
			for i, text := range texts {
				items[i] = text
			}
			block[key] = items
		}
	}
	return block
}

// unwritable reports whether a text or a list would spoil [JoinedFile]. The edge copies its plan's
// exports there as JSON, and the configuration language lacks the escapes \b, \f and \u.
func unwritable(raw any) bool {
	if items, ok := raw.([]any); ok {
		return slices.ContainsFunc(items, unwritable)
	}
	text, _ := raw.(string)
	return !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool {
		return r < ' ' && !strings.ContainsRune("\t\n\r", r) || r == '\u2028' || r == '\u2029'
	})
}
