// Package transform maps subjects to other subjects, as the mappings of nats-server's configuration
// and the subject transforms of JetStream do (NATS documentation, "Subject Mapping and
// Partitioning"; ADR-30).
//
// A source is a subject that may have wildcards. A destination consists of literal tokens and
// functions. Below, token n is the token that the source's n-th "*" matched, counted from 1.
//
//	$n, {{wildcard(n)}}           token n
//	{{partition(p)}}              a hash of the whole subject, below p
//	{{partition(p,n,...)}}        a hash of those tokens, below p
//	{{split(n,s)}}                token n, split at each s
//	{{splitFromLeft(n,k)}}        token n, split in two after its k-th byte
//	{{splitFromRight(n,k)}}       the same, counted from its end
//	{{sliceFromLeft(n,k)}}        token n, split into pieces of k bytes, the remainder last
//	{{sliceFromRight(n,k)}}       the same with the remainder first
//	{{left(n,k)}}, {{right(n,k)}} the first or last k bytes of token n
//	{{random(p)}}                 a random number below p
//
// A destination ends in ">" if and only if the source does. That ">" stands for the tokens that the
// source's ">" matched. Partition numbers equal nats-server's: FNV-1a modulo p.
//
// The package is safe for concurrent use and does no I/O.
package transform

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"petiole/internal/base/subject"
)

// Errors of [New] and [NewMap]; the texts are those of nats-server. They are
// wrapped in an [*Error] that names the token, if one is to blame.
var (
	ErrBadSubject  = errors.New("invalid subject")
	ErrDestination = errors.New("invalid mapping destination") // the errors below wrap this one

	ErrTransform     = fmt.Errorf("%w: invalid transform", ErrDestination)
	ErrUnknown       = fmt.Errorf("%w: unknown function", ErrDestination)
	ErrIndex         = fmt.Errorf("%w: wildcard index out of range", ErrDestination)
	ErrNotEnoughArgs = fmt.Errorf("%w: not enough arguments passed to the function", ErrDestination)
	ErrTooManyArgs   = fmt.Errorf("%w: too many arguments passed to the function", ErrDestination)
	ErrInvalidArg    = fmt.Errorf("%w: function argument is invalid or in the wrong format", ErrDestination)
)

// Error says which token of a destination is wrong.
type Error struct {
	Token string
	Err   error // one of the errors above
}

// Error renders the cause and the token as nats-server does.
func (e *Error) Error() string {
	if e.Token == "" {
		return e.Err.Error()
	}
	return e.Err.Error() + " in " + e.Token
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

type function uint8

const (
	literal function = iota
	wildcard
	partition
	random
	splitLeft
	splitRight
	sliceLeft
	sliceRight
	split
	left
	right
)

// functions lists the functions by name. The first letter, and each letter that is a capital here,
// may be written in either case.
var functions = []struct {
	name string
	fn   function
}{
	{"wildcard", wildcard},
	{"partition", partition},
	{"splitFromLeft", splitLeft},
	{"splitFromRight", splitRight},
	{"sliceFromLeft", sliceLeft},
	{"sliceFromRight", sliceRight},
	{"right", right},
	{"left", left},
	{"split", split},
	{"random", random},
}

// part is one token of a destination. It may expand to several tokens.
type part struct {
	fn     function
	text   string // the text of a literal token, or the separator argument of the function split
	tokens []int  // 0-based positions in the source of the wildcards that it uses
	n      int    // a number of partitions or bytes
}

// Transform maps the subjects that match one source pattern to one destination pattern.
type Transform struct {
	source, destination string
	parts               []part
	tail                int // the number of tokens in the source before its ">"; -1 if the source has no ">"
}

// New validates and compiles a source and a destination. An empty source means ">".
func New(source, destination string) (*Transform, error) {
	if source == "" {
		source = ">"
	}
	if !subject.Valid(source) {
		return nil, ErrBadSubject
	}
	if err := wellFormed(destination); err != nil {
		return nil, err
	}
	t := &Transform{source: source, destination: destination, tail: -1}
	var stars []int
	for i, tok := range strings.Split(source, ".") {
		switch tok {
		case "*":
			stars = append(stars, i)
		case ">":
			t.tail = i
		}
	}
	tokens := strings.Split(destination, ".")
	open := tokens[len(tokens)-1] == ">"
	if slices.Contains(tokens, "*") || open != (t.tail >= 0) {
		return nil, ErrBadSubject
	}
	if open {
		tokens = tokens[:len(tokens)-1]
	}
	for _, tok := range tokens {
		p, err := parse(tok, stars, t.tail >= 0)
		if err != nil {
			return nil, err
		}
		t.parts = append(t.parts, p)
	}
	return t, nil
}

// isFunction reports whether tok looks like {{...}}.
func isFunction(tok string) bool {
	return len(tok) > 4 && strings.HasPrefix(tok, "{{") && strings.HasSuffix(tok, "}}")
}

// wellFormed checks a destination as far as that is possible without the source.
func wellFormed(destination string) error {
	end := false
	for tok := range strings.SplitSeq(destination, ".") {
		switch {
		case tok == "" || end:
			return &Error{tok, ErrTransform}
		case isFunction(tok):
			if _, _, err := call(tok); err != nil {
				return err
			}
		case tok == ">":
			end = true
		case strings.ContainsAny(tok, "\t\n\f\r \x00"):
			return ErrTransform
		}
	}
	return nil
}

// call parses a token of the form {{name(arguments)}}.
func call(tok string) (fn function, args []string, err error) {
	body := strings.TrimSpace(tok[2 : len(tok)-2])
	name, rest, ok := strings.Cut(body, "(")
	if !ok || !strings.HasSuffix(rest, ")") {
		return 0, nil, &Error{tok, ErrUnknown}
	}
	name = strings.TrimSpace(name)
	for _, f := range functions {
		if named(name, f.name) {
			args = strings.Split(strings.TrimSuffix(rest, ")"), ",")
			for i := range args[1:] {
				args[i+1] = strings.TrimLeft(args[i+1], " \t\n\f\r")
			}
			return f.fn, args, nil
		}
	}
	return 0, nil, &Error{tok, ErrUnknown}
}

func named(typed, name string) bool {
	if len(typed) != len(name) {
		return false
	}
	for i := range len(name) {
		c := name[i]
		capital := i == 0 || c < 'a'
		if typed[i] != c|0x20 && (!capital || typed[i] != c&^0x20) {
			return false
		}
	}
	return true
}

// parse compiles one token of a destination. stars holds the positions of the source's "*"
// wildcards.
func parse(tok string, stars []int, tail bool) (part, error) {
	wild := len(stars) > 0 || tail
	index := func(n int) (int, error) {
		switch {
		case !wild:
			return 0, &Error{tok, ErrIndex}
		case n == 0: // nats-server treats wildcard number 0 as the subject's first token
			return 0, nil
		case n < 0 || n > len(stars):
			return 0, &Error{fmt.Sprintf("%s: [%d]", tok, n), ErrIndex}
		}
		return stars[n-1], nil
	}
	if strings.HasPrefix(tok, "$") {
		n, err := strconv.Atoi(tok[1:])
		if err != nil { // not a wildcard reference, but an ordinary token such as "$JS"
			return part{text: tok}, nil
		}
		at, err := index(n)
		return part{fn: wildcard, tokens: []int{at}}, err
	}
	if !isFunction(tok) {
		return part{text: tok}, nil
	}
	fn, args, err := call(tok)
	if err != nil {
		return part{}, err
	}
	p := part{fn: fn}
	most := 2
	switch fn {
	case wildcard:
		most = 1
		if args[0] == "" && len(args) == 1 {
			return p, &Error{tok, ErrNotEnoughArgs}
		}
	case partition, random:
		if fn == random && len(args) != 1 {
			return p, &Error{tok, ErrNotEnoughArgs} // nats-server reports "not enough arguments" here, although there are too many
		}
		if p.n, err = count(args[0]); err != nil || p.n < 0 {
			return p, &Error{tok, ErrInvalidArg}
		}
		var refs []int
		for _, a := range args[1:] {
			n, err := strconv.Atoi(strings.Trim(a, " "))
			if err != nil {
				return p, &Error{tok, ErrInvalidArg}
			}
			refs = append(refs, n)
		}
		if !wild { // without wildcards, hash the whole subject
			return p, nil
		}
		for _, n := range refs {
			at, err := index(n)
			if err != nil {
				return p, err
			}
			p.tokens = append(p.tokens, at)
		}
		return p, nil
	default:
		if len(args) < 2 {
			return p, &Error{tok, ErrNotEnoughArgs}
		}
	}
	if len(args) > most {
		return p, &Error{tok, ErrTooManyArgs}
	}
	n, err := strconv.Atoi(strings.Trim(args[0], " "))
	if err != nil {
		return p, &Error{tok, ErrInvalidArg}
	}
	switch {
	case fn == split:
		p.text = args[1]
		if p.text == "" || strings.Contains(p.text, " ") {
			return p, &Error{tok, ErrInvalidArg}
		}
	case most == 2:
		if p.n, err = count(args[1]); err != nil {
			return p, &Error{tok, ErrInvalidArg}
		}
	}
	at, err := index(n)
	p.tokens = []int{at}
	return p, err
}

func count(s string) (int, error) {
	n, err := strconv.ParseInt(strings.Trim(s, " "), 10, 32)
	return int(n), err
}

// Source returns the source; ">" if New was given none.
func (t *Transform) Source() string { return t.source }

// Destination returns the destination as it was given to New.
func (t *Transform) Destination() string { return t.destination }

// Apply returns what subj is mapped to, and whether the source matches it.
// subj has to be a valid subject.
func (t *Transform) Apply(subj string) (string, bool) {
	if !subject.Matches(t.source, subj) {
		return "", false
	}
	return string(t.AppendTo(nil, subj)), true
}

// ApplySeeded is like Apply, but derives its random numbers only from seed, so the result is
// reproducible.
func (t *Transform) ApplySeeded(subj string, seed uint64) (string, bool) {
	if !subject.Matches(t.source, subj) {
		return "", false
	}
	return string(t.appendTo(nil, subj, rand.New(rand.NewPCG(seed, 0)).IntN)), true
}

// Image returns a pattern that covers what the subjects of pattern are mapped to. pattern has to be
// a subset of the source.
func (t *Transform) Image(pattern string) string {
	tokens := strings.Split(pattern, ".")
	var image []string
	for _, p := range t.parts {
		switch {
		case p.fn == literal:
			image = append(image, p.text)
		case p.fn == wildcard && tokens[p.tokens[0]] != ">":
			image = append(image, tokens[p.tokens[0]])
		case slices.Contains([]function{wildcard, partition, random, left, right}, p.fn):
			image = append(image, "*")
		default: // any number of tokens
			return strings.Join(append(image, ">"), ".")
		}
	}
	if t.tail >= 0 {
		image = append(image, tokens[t.tail:]...)
	}
	return strings.Join(image, ".")
}

// AppendTo appends to dst what subj is mapped to. The source has to match
// subj.
func (t *Transform) AppendTo(dst []byte, subj string) []byte {
	return t.appendTo(dst, subj, rand.IntN)
}

func (t *Transform) appendTo(dst []byte, subj string, draw func(n int) int) []byte {
	var few [32]string
	tokens := subject.Tokens(few[:0], subj)
	for i := range t.parts {
		if i > 0 {
			dst = append(dst, '.')
		}
		dst = t.parts[i].appendTo(dst, subj, tokens, draw)
	}
	if t.tail >= 0 {
		for i, tok := range tokens[min(t.tail, len(tokens)):] {
			if i > 0 || len(t.parts) > 0 {
				dst = append(dst, '.')
			}
			dst = append(dst, tok...)
		}
	}
	return dst
}

func (p *part) appendTo(dst []byte, subj string, tokens []string, draw func(n int) int) []byte {
	switch p.fn {
	case literal:
		return append(dst, p.text...)
	case random:
		n := 0
		if p.n > 0 {
			n = draw(p.n)
		}
		return strconv.AppendInt(dst, int64(n), 10)
	case partition:
		n := uint32(0)
		if p.n > 0 {
			n = p.hash(subj, tokens) % uint32(p.n)
		}
		return strconv.AppendUint(dst, uint64(n), 10)
	}
	tok := tokens[p.tokens[0]]
	// A token that is too short for the function stays unchanged.
	cuts := p.n > 0 && p.n < len(tok)
	switch {
	case p.fn == split:
		first := true
		for piece := range strings.SplitSeq(tok, p.text) {
			if piece == "" { // skip empty pieces, because a subject token cannot be empty
				continue
			}
			if !first {
				dst = append(dst, '.')
			}
			first = false
			dst = append(dst, piece...)
		}
		if first { // the token consisted only of separators, so keep it unchanged
			return append(dst, tok...)
		}
		return dst
	case p.fn == wildcard || !cuts:
		return append(dst, tok...)
	case p.fn == left:
		return append(dst, tok[:p.n]...)
	case p.fn == right:
		return append(dst, tok[len(tok)-p.n:]...)
	case p.fn == splitLeft:
		return append(append(append(dst, tok[:p.n]...), '.'), tok[p.n:]...)
	case p.fn == splitRight:
		return append(append(append(dst, tok[:len(tok)-p.n]...), '.'), tok[len(tok)-p.n:]...)
	}
	size := p.n // the size of the next piece
	if p.fn == sliceRight && len(tok)%p.n > 0 {
		size = len(tok) % p.n
	}
	for {
		dst = append(dst, tok[:size]...)
		tok = tok[size:]
		if tok == "" {
			return dst
		}
		dst = append(dst, '.')
		size = min(p.n, len(tok))
	}
}

func (p *part) hash(subj string, tokens []string) uint32 {
	h := fnv.New32a()
	if len(p.tokens) == 0 {
		_, _ = h.Write([]byte(subj))
	}
	for _, at := range p.tokens {
		_, _ = h.Write([]byte(tokens[at]))
	}
	return h.Sum32()
}

// Tokenize replaces the "*" wildcards of a pattern by $1, $2, and so on. A transform from the
// pattern to the result maps each subject to itself.
func Tokenize(pattern string) string {
	tokens := strings.Split(pattern, ".")
	n := 0
	for i, tok := range tokens {
		if tok == "*" {
			n++
			tokens[i] = "$" + strconv.Itoa(n)
		}
	}
	return strings.Join(tokens, ".")
}

// Destination is one of the destinations of a [Mapping].
type Destination struct {
	Subject string
	Weight  int    // percent of the messages
	Cluster string // if not empty, the destination applies only in this cluster
}

// Mapping sends each message on Source to one of its destinations. If the weights add up to less
// than 100, the remaining messages keep their subject. But if Source is itself a destination, they
// are dropped, which simulates message loss.
type Mapping struct {
	Source       string
	Destinations []Destination
}

// choice is one compiled destination of a mapping, among which a message's destination is chosen by
// weight.
type choice struct {
	upto uint32 // the sum of the weights of this destination and all earlier ones
	t    *Transform
}

type route struct {
	source  string
	choices []choice
}

// Map is a set of mappings. A nil Map has none.
type Map struct {
	literal map[string]*route
	wild    []*route
}

// NewMap validates and compiles the mappings. It returns nil if there are none. If several sources
// match a subject, the most specific one applies: token by token, a literal beats "*", and "*"
// beats ">". A mapping's destinations for the given cluster replace those that name no cluster. An
// error names the source.
func NewMap(mappings []Mapping, cluster string) (*Map, error) {
	if len(mappings) == 0 {
		return nil, nil
	}
	m := &Map{literal: make(map[string]*route)}
	for _, mp := range mappings {
		r, err := newRoute(mp, cluster)
		if err != nil {
			return nil, fmt.Errorf("mapping for %q: %w", mp.Source, err)
		}
		if m.literal[r.source] != nil || slices.ContainsFunc(m.wild, func(o *route) bool { return o.source == r.source }) {
			return nil, fmt.Errorf("mapping for %q: there are two", mp.Source)
		}
		if subject.HasWildcard(r.source) {
			m.wild = append(m.wild, r)
		} else {
			m.literal[r.source] = r
		}
	}
	slices.SortFunc(m.wild, func(a, b *route) int { return specific(a.source, b.source) })
	return m, nil
}

// Sources lists the sources of all mappings, in no particular order.
func (m *Map) Sources() (list []string) {
	if m == nil {
		return nil
	}
	for source := range m.literal {
		list = append(list, source)
	}
	for _, r := range m.wild {
		list = append(list, r.source)
	}
	return list
}

// Check validates one mapping.
func (m Mapping) Check() error {
	_, err := newRoute(m, "")
	return err
}

// specific orders patterns with the most specific first.
func specific(a, b string) int {
	rank := func(tok string) int {
		switch tok {
		case "*":
			return 1
		case ">":
			return 2
		}
		return 0
	}
	return slices.CompareFunc(strings.Split(a, "."), strings.Split(b, "."), func(x, y string) int {
		return cmp.Or(cmp.Compare(rank(x), rank(y)), strings.Compare(x, y))
	})
}

func newRoute(mp Mapping, cluster string) (*route, error) {
	if !subject.Valid(mp.Source) {
		return nil, ErrBadSubject
	}
	if !slices.ContainsFunc(mp.Destinations, func(d Destination) bool { return d.Cluster == cluster }) {
		cluster = ""
	}
	r := &route{source: mp.Source}
	seen := make(map[string]bool)
	total := make(map[string]int) // the sum of the destinations' weights, for each cluster
	for _, d := range mp.Destinations {
		if seen[d.Subject] {
			return nil, fmt.Errorf("duplicate entry for %q", d.Subject)
		}
		seen[d.Subject] = true
		if d.Weight < 0 || d.Weight > 100 {
			return nil, errors.New("individual weights need to be <= 100")
		}
		total[d.Cluster] += d.Weight
		if total[d.Cluster] > 100 {
			return nil, errors.New("total weight needs to be <= 100")
		}
		t, err := New(mp.Source, d.Subject)
		if err != nil {
			return nil, err
		}
		if d.Cluster == cluster {
			r.choices = append(r.choices, choice{uint32(total[cluster]), t})
		}
	}
	if total[cluster] < 100 && !seen[mp.Source] {
		t, err := New(mp.Source, Tokenize(mp.Source))
		if err != nil {
			return nil, err
		}
		r.choices = append(r.choices, choice{100, t})
	}
	return r, nil
}

// Apply appends the mapped form of subj, a valid subject, to dst, and reports whether a mapping
// matched. It appends nothing if none matched, or if the mapping drops the message.
func (m *Map) Apply(dst []byte, subj string) (mapped []byte, ok bool) {
	r := m.find(subj)
	if r == nil {
		return dst, false
	}
	if len(r.choices) == 1 && r.choices[0].upto == 100 {
		return r.choices[0].t.AppendTo(dst, subj), true
	}
	n := rand.Uint32N(100)
	for i := range r.choices {
		if n < r.choices[i].upto {
			return r.choices[i].t.AppendTo(dst, subj), true
		}
	}
	return dst, true
}

// Destinations returns every subject that Apply may turn subj into, or nil if no mapping matches.
func (m *Map) Destinations(subj string) (all []string) {
	if r := m.find(subj); r != nil && subject.ValidPublished(subj) {
		for _, c := range r.choices {
			all = append(all, string(c.t.AppendTo(nil, subj)))
		}
	}
	return all
}

// Images returns patterns that cover all subjects to which a mapping moves those of pattern.
func (m *Map) Images(pattern string) (all []string) {
	if m == nil {
		return nil
	}
	for _, r := range slices.AppendSeq(slices.Clone(m.wild), maps.Values(m.literal)) {
		if !subject.Overlaps(r.source, pattern) {
			continue
		}
		for _, c := range r.choices {
			all = append(all, c.t.Image(r.source))
		}
	}
	return all
}

// find returns the most specific mapping that matches subj, or nil.
func (m *Map) find(subj string) *route {
	if m == nil {
		return nil
	}
	if r := m.literal[subj]; r != nil {
		return r
	}
	for _, w := range m.wild {
		if subject.Matches(w.source, subj) {
			return w
		}
	}
	return nil
}
