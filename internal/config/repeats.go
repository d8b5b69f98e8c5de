package config

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/nats-io/nats-server/v2/conf"

	"petiole/internal/base/saved"
)

// nats-server's parser keeps only the last value of a repeated key. So this file scans the text.
// The scanner accepts any text, so it also finds includes and the store in one that is unchecked or wrong.

// node is a value in the text of a configuration.
type node struct {
	key      string // empty in a list
	file     string
	line     int
	offset   int
	text     string  // a scalar as written; empty for a block or a list
	items    []*node // of a block or a list
	variable bool    // a $reference uses it
	bare     bool    // a key without a value, at the end of its block
}

// scanner reads one file.
type scanner struct {
	d        *decoder // nil: includes are listed, and not followed
	file     string
	text     string
	pos      int
	scopes   []*node  // the open blocks
	from     []string // the chain of files that has included this one
	includes []included
	depth    int // of the present value
	tooDeep  int // the line of a value beyond maxDepth, at which the scan has ended

	counted, lines int // text[:counted] has that many line breaks
}

// scan returns the top-level block of a text, with the keys of the files that it includes.
func (d *decoder) scan(file string, text []byte, from ...string) *node {
	s := &scanner{d: d, file: file, text: string(saved.Text(text)), from: from}
	top := &node{}
	s.block(top, true)
	return top
}

func (s *scanner) node() *node {
	s.lines += strings.Count(s.text[s.counted:s.pos], "\n")
	s.counted = s.pos
	return &node{file: s.file, line: s.lines + 1, offset: s.pos}
}

// skip passes over blanks, comments and the characters in also. It reports whether text is left.
func (s *scanner) skip(also string) bool {
	for {
		rest := strings.TrimLeftFunc(s.text[s.pos:], func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(also, r) })
		s.pos = len(s.text) - len(rest)
		if !strings.HasPrefix(rest, "#") && !strings.HasPrefix(rest, "//") {
			return rest != ""
		}
		s.until("\r\n")
	}
}

// until consumes at least one byte, and all before the next one of stops.
func (s *scanner) until(stops string) string {
	start := s.pos
	for s.pos++; s.pos < len(s.text) && strings.IndexByte(stops, s.text[s.pos]) < 0; {
		s.pos++
	}
	return s.text[start:s.pos]
}

// word consumes a string with its quotes, or else all before the next one of stops.
func (s *scanner) word(stops string) string {
	start, quote := s.pos, s.text[s.pos]
	if quote != '"' && quote != '\'' {
		return s.until(stops)
	}
	for s.pos++; s.pos < len(s.text) && s.text[s.pos] != quote; s.pos++ {
		if s.text[s.pos] == '\\' && quote == '"' {
			s.pos++
		}
	}
	s.pos = min(s.pos+1, len(s.text))
	return s.text[start:s.pos]
}

func (s *scanner) block(b *node, top bool) {
	s.scopes = append(s.scopes, b)
	defer func() { s.scopes = s.scopes[:len(s.scopes)-1] }()
	between := ",;"
	if top {
		between += "{}" // as in JSON, braces may enclose the file
	}
	for s.skip(between) {
		if s.text[s.pos] == '}' {
			s.pos++
			return
		}
		n := s.node()
		key := s.word(" \t\r\n:=")
		directive := strings.EqualFold(key, "include") && !strings.HasPrefix(s.text[s.pos:], ":") && !strings.HasPrefix(s.text[s.pos:], "=")
		s.pos = len(s.text) - len(strings.TrimLeft(s.text[s.pos:], " \t\r\n:="))
		switch {
		case s.pos == len(s.text):
		case directive:
			b.items = append(b.items, s.include(n)...)
		default:
			n.key = strings.Trim(key, `"'`)
			n.bare = s.text[s.pos] == '}'
			if !n.bare {
				s.value(n)
			}
			b.items = append(b.items, n)
		}
	}
}

func (s *scanner) include(at *node) []*node {
	name := strings.Trim(s.word(" \t\r\n;}"), `"'`)
	s.includes = append(s.includes, included{name, at.line})
	path, from := includedPath(s.file, name), append(slices.Clone(s.from), filepath.Clean(s.file))
	if s.d == nil || !regular(path) || slices.Contains(from, path) || s.d.followed == maxIncludes {
		return nil
	}
	s.d.followed++
	text, err := os.ReadFile(path)
	empty := err == nil && len(bytes.TrimSpace(text)) == 0
	s.d.includes.add(path, empty)
	if empty {
		s.d.warnSerious(value{file: at.file, line: at.line, key: "include"}, name+" is empty, as a power cut or a full disk may leave it", remedyForEmpty)
	}
	return s.d.scan(path, text, from...).items
}

func (s *scanner) value(n *node) {
	s.depth++
	defer func() { s.depth-- }()
	if s.depth > maxDepth {
		s.tooDeep, s.pos = n.line, len(s.text)
		return
	}
	switch s.text[s.pos] {
	case '{':
		s.pos++
		s.block(n, false)
	case '[':
		for s.pos++; s.skip(",") && s.text[s.pos] != ']'; {
			item := s.node()
			s.value(item)
			n.items = append(n.items, item)
		}
		s.pos = min(s.pos+1, len(s.text))
	case '(': // text up to a line with only ")"
		text, _, _ := strings.Cut(s.text[s.pos:], "\n)\n")
		n.text, s.pos = text+"\n)", min(s.pos+len(text)+len("\n)"), len(s.text))
	default:
		n.text = s.word(" \t\r\n,;]}")
		if name, ok := strings.CutPrefix(n.text, "$"); ok {
			s.resolve(n, name)
		}
	}
}

// resolve gives n the value of a variable, unless that comes from the environment.
func (s *scanner) resolve(n *node, name string) {
	for _, scope := range slices.Backward(s.scopes) {
		for _, def := range slices.Backward(scope.items) {
			if def.key == name {
				def.variable, n.text, n.items = true, def.text, def.items
				return
			}
		}
	}
}

// checkRepeats warns of each key in a text that a later one replaces. It returns the replaced
// values of `link { deny }`, which still count.
func (d *decoder) checkRepeats(top *node) (denied []string) {
	d.warnRepeats(top, "", map[*node]bool{})
	var links, denials []*node
	for _, link := range top.items {
		if strings.EqualFold(link.key, "link") {
			links = append(links, link)
		}
	}
	for i, link := range links {
		own := slices.DeleteFunc(slices.Clone(link.items), func(n *node) bool { return !strings.EqualFold(n.key, "deny") })
		if i == len(links)-1 && len(own) > 0 {
			own = own[:len(own)-1] // the parser has kept this one
		}
		denials = append(denials, own...)
	}
	for _, deny := range denials {
		for _, n := range append([]*node{deny}, deny.items...) {
			if n.text != "" {
				d.addDenial(&denied, n)
			}
		}
	}
	return denied
}

// addDenial adds a replaced value of `link { deny }` to a list. A mistake in it is only a warning,
// because the file is valid without that value.
func (d *decoder) addDenial(to *[]string, n *node) {
	own := &decoder{}
	denyKey(to)(own, n.parse("link.deny"), acceptsSubjects)
	for _, p := range slices.Concat(own.problems, own.warnings) {
		p.File, p.Line = n.file, n.line
		d.warnings = append(d.warnings, p)
	}
}

// keepConsent applies the last `link { clients }` if a later block without that key has replaced it. Otherwise
// that block would open every port.
func (d *decoder) keepConsent(c *Config, top *node) {
	const key = "link.clients"
	if _, kept := d.where[key]; kept {
		return
	}
	for _, block := range slices.Backward(top.items) {
		for _, n := range slices.Backward(block.items) {
			if !strings.EqualFold(block.key, "link") || !strings.EqualFold(n.key, "clients") {
				continue
			}
			v := n.parse(key)
			if v.raw == true {
				c.Link.Clients = true
				d.where[key] = position{v.file, v.line, digest(v.raw)}
				d.implyJetStream(c)
			}
			return
		}
	}
}

// parse returns the value of a scalar that the parser has dropped.
func (n *node) parse(key string) value {
	tree, _ := conf.ParseWithChecks("key: " + n.text + "\n") // the parser has accepted the value before
	v := child(value{key: key}, "", tree["key"])
	v.file, v.line = n.file, n.line
	return v
}

// checkReplacedStore warns if a later `jetstream` has replaced the block that named the store
// directory, and nothing else names one.
func (d *decoder) checkReplacedStore(c *Config, top *node) {
	if !c.JetStream.Enabled || c.JetStream.StoreDir != "" {
		return
	}
	for _, block := range slices.Backward(top.items) {
		for _, n := range slices.Backward(block.items) {
			if !strings.EqualFold(block.key, "jetstream") || !slices.Contains(storeDirNames, strings.ToLower(n.key)) {
				continue
			}
			v := n.parse("jetstream.store_dir")
			c.replacedStore, _ = d.text(v)
			d.warn(v, "a later `jetstream` replaces this block, so the program uses its default store directory", joinJetStream)
			return
		}
	}
}

const joinJetStream = "write one `jetstream` block with all its keys"

// CheckDefaultStore returns an error if the default directory dir would get a new store while a
// replaced `jetstream` block names an existing one. If dir has a store, the configuration may have
// always used it, so the warning of [Load] must do.
func (c *Config) CheckDefaultStore(dir string, hasStore func(dir string) bool) error {
	if c.replacedStore == "" || !hasStore(c.replacedStore) || hasStore(dir) {
		return nil
	}
	p := c.At("jetstream")
	p.What = fmt.Sprintf("replaces an earlier block with its store_dir, so the program would leave the store in %s for an empty one in %s", c.replacedStore, dir)
	p.Remedy = joinJetStream
	return &Error{Problems: []*Problem{p}}
}

func (d *decoder) warnRepeats(b *node, path string, visited map[*node]bool) {
	last := map[string]*node{}
	for _, n := range b.items {
		last[n.key] = n
	}
	for _, n := range b.items {
		if visited[n] { // variables share their items
			continue
		}
		visited[n] = true
		key, kept := strings.Trim(path+"."+n.key, "."), last[n.key]
		switch scalars := n.text != "" && kept.text != ""; {
		case n.key == "" || n == kept:
			d.warnRepeats(n, key, visited)
		case n.variable, n.file == kept.file && n.offset == kept.offset: // a variable is redefined, or a file included twice
		case scalars && (n.text == kept.text || n.file != kept.file && !strings.EqualFold(n.key, "deny")): // overriding an included value is common
		default:
			d.warnRepeat(key, n, kept)
		}
	}
}

func (d *decoder) warnRepeat(key string, replaced, kept *node) {
	earlier := fmt.Sprintf("line %d", replaced.line)
	if replaced.file != kept.file {
		earlier += " of " + replaced.file
	}
	what := fmt.Sprintf("is set on %s and again on line %d, and only the last counts", earlier, kept.line)
	addsUp := true
	switch strings.ToLower(key) {
	case "link":
		what += ", except that `deny` adds up and `clients` stays"
	case "link.deny":
		what = fmt.Sprintf("is set on %s and again on line %d, and both count", earlier, kept.line)
	default:
		addsUp = false
	}
	d.warn(value{file: kept.file, line: kept.line, key: key}, what, "write it once, with all that it should hold")
	if w := d.warnings[len(d.warnings)-1]; replaced.file == kept.file && !addsUp {
		w.Drops = kept.drops(replaced)
		w.Serious = w.Drops
	}
}

// drops reports whether n lacks a key or an item of the block or list that it replaces.
func (n *node) drops(replaced *node) bool {
	return slices.ContainsFunc(replaced.items, func(old *node) bool {
		return !slices.ContainsFunc(n.items, func(own *node) bool {
			return own.same(old) || old.key != "" && strings.EqualFold(own.key, old.key) && !own.drops(old)
		})
	})
}

// CheckRepeats returns an error if a second block or list ends settings of the first, such as a bridge with its
// backlog. [Load] only warns of that, because 0.9 has started with such files.
func (c *Config) CheckRepeats() error {
	repeats := slices.DeleteFunc(slices.Clone(c.Warnings), func(p *Problem) bool { return !p.Drops })
	if len(repeats) == 0 {
		return nil
	}
	return &Error{Problems: repeats}
}

// same reports whether two values are written alike.
func (n *node) same(other *node) bool {
	return n.key == other.key && n.text == other.text && slices.EqualFunc(n.items, other.items, (*node).same)
}
