package plan

import (
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/lazyregexp"
)

// Token converts an edge's name to one subject token, which replaces the placeholder {name}. Each
// sequence of characters other than ASCII letters, digits, "-" and "_" becomes one "_".
func Token(name string) string {
	var b strings.Builder
	inRun := false
	for _, c := range []byte(name) {
		keep := c == '-' || c == '_' || '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
		if keep {
			b.WriteByte(c)
		} else if !inRun {
			b.WriteByte('_')
		}
		inRun = !keep
	}
	return b.String()
}

// BracedWord matches what looks like a placeholder. It matches none of JSON's own braces.
var BracedWord = lazyregexp.New(`\{ *(\w+) *\}`)

// HasPlaceholder reports whether text has {name} or {n}.
func HasPlaceholder(text string) bool {
	return strings.Contains(text, "{name}") || strings.Contains(text, "{n}")
}

// Expand replaces {name} in text with the edge's [Token], and {n} with the number that ends its name.
func Expand(text, name string) (string, error) {
	if !HasPlaceholder(text) {
		return text, nil
	}
	token, number := Token(name), endingNumber(name)
	switch {
	case number == "" && strings.Contains(text, "{n}"):
		return "", fmt.Errorf("%q has {n}, but the name %q does not end with a number; use {name}", text, name)
	case token == "", token[0] == '_' && strings.HasPrefix(text, "{name}"): // refuse a leading "_": an edge named _INBOX would get the replies of all clients
		return "", fmt.Errorf("the name %q cannot stand for {name} in %q; begin it with a letter or a digit", name, text)
	}
	return strings.NewReplacer("{name}", token, "{n}", number).Replace(text), nil
}

func endingNumber(name string) string { return name[len(strings.TrimRight(name, "0123456789")):] }

// Addresses reports whether a subject of the import singles out the edge of that name: it has {name} as a token,
// or the filter has {n}. Other edges may get any other subject too.
func (i Import) Addresses(name, subj string) bool {
	has := func(text, token string) bool { return token != "" && strings.Contains("."+text+".", "."+token+".") }
	return has(subj, Token(name)) || has(i.Filter, endingNumber(name))
}

// Expand returns a deep copy of the plan for the edge with that name, without placeholders.
func (p *Plan) Expand(name string) (*Plan, error) {
	return p.Rewrite(func(text string) (string, error) { return Expand(text, name) })
}

// Rewrite returns a deep copy of the plan. It passes each text that may have placeholders through f.
func (p *Plan) Rewrite(f func(string) (string, error)) (*Plan, error) {
	out := p.Clone()
	var texts []*string
	out.Clients, texts = p.Clients.Editable()
	for i := range out.Exports {
		x := &out.Exports[i]
		texts = append(texts, &x.Stream, &x.To, &x.RawTo, &x.Prefix)
		for k := range x.Subjects {
			texts = append(texts, &x.Subjects[k])
		}
		for k := range x.Except {
			texts = append(texts, &x.Except[k])
		}
	}
	for i := range out.Imports {
		texts = append(texts, &out.Imports[i].Stream, &out.Imports[i].Filter, &out.Imports[i].Prefix, &out.Imports[i].As)
	}
	for i := range out.Live {
		l := &out.Live[i]
		texts = append(texts, &l.Up, &l.Down, &l.Broadcast, &l.Prefix)
	}
	for _, t := range texts {
		var err error
		if *t, err = f(*t); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Clone returns a deep copy of the plan. It shares the clients, which are immutable.
func (p *Plan) Clone() *Plan {
	out := *p
	out.Exports, out.Imports, out.Live = slices.Clone(p.Exports), slices.Clone(p.Imports), slices.Clone(p.Live)
	for i := range out.Exports {
		x := &out.Exports[i]
		x.Subjects, x.Except = slices.Clone(x.Subjects), slices.Clone(x.Except)
	}
	return &out
}
