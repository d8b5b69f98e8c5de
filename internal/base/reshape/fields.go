package reshape

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"
)

// Fields selects the parts of a JSON payload that may leave. A path selects only texts, numbers, booleans and null, also
// within lists. So what a sender adds later stays behind. Its methods may be called concurrently.
type Fields struct {
	paths []string
	root  *field
}

type field struct {
	named bool // a path ends here
	seen  atomic.Bool
	below map[string]*field
}

// ValidPath reports whether text is a path, such as "items.price".
func ValidPath(text string) bool {
	return !slices.Contains(strings.Split(text, "."), "") && !strings.ContainsAny(text, "*[]")
}

// NewFields returns the selection of valid paths.
func NewFields(paths []string) *Fields {
	f := &Fields{paths, &field{}}
	for _, path := range paths {
		f.find(path).named = true
	}
	return f
}

// find adds the fields of a path that are missing, and returns the last.
func (f *Fields) find(path string) *field {
	at := f.root
	for name := range strings.SplitSeq(path, ".") {
		if at.below == nil {
			at.below = map[string]*field{}
		}
		if at.below[name] == nil {
			at.below[name] = &field{}
		}
		at = at.below[name]
	}
	return at
}

// Unseen returns the paths that have selected nothing so far.
func (f *Fields) Unseen() []string {
	return slices.DeleteFunc(slices.Clone(f.paths), func(path string) bool { return f.find(path).seen.Load() })
}

// Apply returns what may leave of a payload. An empty one stays empty. One that is no JSON object or list becomes null,
// and ok is false. A repair could move text into a named field.
func (f *Fields) Apply(payload []byte) (kept []byte, ok bool) {
	if len(payload) == 0 {
		return payload, true
	}
	dec := jsontext.NewDecoder(bytes.NewBuffer(payload))
	if kind := dec.PeekKind(); kind == '{' || kind == '[' {
		kept, err := f.root.pick(nil, dec)
		if _, end := dec.ReadToken(); err == nil && errors.Is(end, io.EOF) {
			return kept, true
		}
	}
	return []byte("null"), false
}

// keeps reports whether anything of a value of that kind may leave. f may be nil.
func (f *field) keeps(kind jsontext.Kind) bool {
	switch {
	case f == nil:
		return false
	case kind == '{':
		return f.below != nil
	}
	return f.named || kind == '['
}

// pick appends what may leave of the next value, which f keeps.
func (f *field) pick(dst []byte, dec *jsontext.Decoder) ([]byte, error) {
	kind := dec.PeekKind()
	if kind != '{' && kind != '[' {
		value, err := dec.ReadValue()
		f.seen.Store(true)
		return append(dst, value...), err
	}
	_, err := dec.ReadToken()
	dst = append(dst, byte(kind))
	for err == nil && dec.PeekKind() != '}' && dec.PeekKind() != ']' {
		if kind == '{' {
			dst, err = f.pickMember(dst, dec)
		} else if dst = separate(dst); f.keeps(dec.PeekKind()) {
			dst, err = f.pick(dst, dec)
		} else { // the other elements keep their places
			dst, err = append(dst, "null"...), dec.SkipValue()
		}
	}
	if err != nil {
		return nil, err
	}
	end, err := dec.ReadToken()
	return append(dst, byte(end.Kind())), err
}

func (f *field) pickMember(dst []byte, dec *jsontext.Decoder) ([]byte, error) {
	token, err := dec.ReadToken()
	if err != nil {
		return nil, err
	}
	name := token.String()
	member := f.below[name]
	if !member.keeps(dec.PeekKind()) {
		return dst, dec.SkipValue()
	}
	if dst, err = jsontext.AppendQuote(separate(dst), name); err != nil {
		return nil, err
	}
	return member.pick(append(dst, ':'), dec)
}

// separate appends a comma, unless an object or a list has just begun.
func separate(dst []byte) []byte {
	if last := dst[len(dst)-1]; last == '{' || last == '[' {
		return dst
	}
	return append(dst, ',')
}
