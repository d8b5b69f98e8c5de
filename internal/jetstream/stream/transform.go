package stream

import (
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/base/subject/transform"
)

// Transform maps the subjects of a stream's messages when they are stored or republished.
type Transform struct{ *transform.Transform }

// NewTransform validates and builds a subject transform. An empty source means ">". It accepts two
// things that package transform does not, because existing streams use them: "*" in the destination
// stands for the corresponding wildcard of the source, and function names are case-insensitive.
func NewTransform(source, destination string) (*Transform, error) {
	if source == "" && destination == "" {
		destination = ">" // clients send this to mean no transform
	}
	tokens := strings.Split(transform.Tokenize(destination), ".")
	for i, tok := range tokens {
		if name, args, ok := strings.Cut(tok, "("); ok && strings.HasPrefix(tok, "{{") {
			tokens[i] = strings.ToLower(name) + "(" + args
		}
	}
	t, err := transform.New(source, strings.Join(tokens, "."))
	if err != nil {
		return nil, err
	}
	return &Transform{t}, nil
}

// Overlaps reports whether the transform may map to a subject that pattern
// matches.
func (t *Transform) Overlaps(pattern string) bool {
	tokens := strings.Split(t.Destination(), ".")
	for i, tok := range tokens {
		switch {
		case strings.HasPrefix(tok, "{{s"): // split and slice functions yield any number of tokens
			return subject.Overlaps(strings.Join(append(tokens[:i], ">"), "."), pattern)
		case strings.HasPrefix(tok, "{{"), len(tok) > 1 && tok[0] == '$' && strings.Trim(tok[1:], "0123456789") == "":
			tokens[i] = "*"
		}
	}
	return subject.Overlaps(strings.Join(tokens, "."), pattern)
}
