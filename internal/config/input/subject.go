// Package input reads the values that people type. Configuration files and flags share it, so that
// a value means the same in both.
package input

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/topic"
)

// splitAll splits text at all commas, and trims the items.
func splitAll(text string) (items []string) {
	for item := range strings.SplitSeq(text, ",") {
		item = strings.TrimSpace(item)
		if item != "" {
			items = append(items, item)
		}
	}
	return items
}

// Subjects splits a value of a file into subjects. A subject may contain a comma, so only a comma
// beside a wildcard or a blank separates two.
func Subjects(text string) (subjects []string) {
	pieces := strings.Split(text, ",")
	separates := func(token string) bool { return token == ">" || token == "*" || strings.TrimSpace(token) != token }
	current := pieces[0]
	for i, next := range pieces[1:] {
		before := pieces[i][strings.LastIndexByte(pieces[i], '.')+1:]
		after, _, _ := strings.Cut(next, ".")
		if separates(before) || separates(after) {
			subjects, current = append(subjects, current), next
		} else {
			current += "," + next
		}
	}
	if len(subjects) == 0 {
		return []string{text}
	}
	subjects = append(subjects, current)
	for i := range subjects {
		subjects[i] = strings.TrimSpace(subjects[i])
	}
	return slices.DeleteFunc(subjects, func(s string) bool { return s == "" })
}

// Typo describes a valid subject that is almost surely not what its author meant.
type Typo struct {
	Typed string
	Why   string   // completes a sentence that begins with Typed
	Meant []string // the subjects to write
}

// What names the typo.
func (s *Typo) What() string { return fmt.Sprintf("%q %s", s.Typed, s.Why) }

// Remedy names the subjects to write.
func (s *Typo) Remedy() string {
	quoted := make([]string, len(s.Meant))
	for i, m := range s.Meant {
		quoted[i] = strconv.Quote(m)
	}
	if len(quoted) == 1 {
		return "write " + quoted[0]
	}
	return "write a list: [" + strings.Join(quoted, ", ") + "]"
}

func (s *Typo) String() string { return s.What() + "; " + s.Remedy() }

// listSeparator matches a comma, a semicolon, and a bar after a wildcard. Other bars are common in IDs.
var listSeparator = lazyregexp.New(`[,;]|([>*#])\|`)

// listItems splits text wherever it may be meant as a list.
func listItems(text string) []string {
	return splitAll(listSeparator().ReplaceAllString(expand(unescape.Replace(text)), "$1,"))
}

// alternatives matches what a shell expands, as in "hr.{pay,bonus}.>".
var alternatives = lazyregexp.New(`\{[\pL\pN_-]+(,[\pL\pN_-]+)+\}`)

// maxExpanded bounds the subjects that the braces of one value expand to.
const maxExpanded = 256

// expand returns a list of the subjects that a shell would make of text.
func expand(text string) string {
	list := []string{text}
	for i := 0; i < len(list) && len(list) < maxExpanded; {
		s := list[i]
		at := alternatives().FindStringIndex(s)
		if at == nil {
			i++
			continue
		}
		words := strings.Split(s[at[0]+1:at[1]-1], ",")
		for k, word := range words {
			words[k] = s[:at[0]] + word + s[at[1]:]
		}
		list = slices.Replace(list, i, i+1, words...)
	}
	return strings.Join(list, ",")
}

// CheckSubject returns the typo in a subject, or nil.
func CheckSubject(typed string) *Typo {
	items := listItems(typed)
	if len(items) == 1 && items[0] == strings.TrimSpace(unescape.Replace(typed)) {
		return CheckPrefix(typed)
	}
	s := &Typo{Typed: typed, Why: "is one subject, not a list"}
	for _, item := range items {
		if inner := CheckPrefix(item); inner != nil {
			item = inner.Meant[0]
		}
		if subject.Valid(item) {
			s.Meant = append(s.Meant, item)
		}
	}
	if len(s.Meant) == 0 {
		return nil
	}
	return s
}

// CheckPrefix is like [CheckSubject] for a value that cannot be a list.
func CheckPrefix(typed string) *Typo {
	meant, why := correct(typed, rules)
	if why == "" || !subject.Valid(meant) {
		return nil
	}
	return &Typo{Typed: typed, Why: why, Meant: []string{meant}}
}

// rule corrects one kind of slip. It returns its argument if it finds nothing to correct.
type rule struct {
	why     string
	correct func(string) string
}

var (
	// spellingRules leave a glob as it is.
	spellingRules = []rule{
		{"has invisible characters, which count as part of the subject", withoutInvisible},
		{"has an escaped wildcard, which matches only itself", unescape.Replace},
		{"has quotes, which count as part of the subject", Unquote},
		{"has the brackets of a list, which count as part of the subject", withoutBrackets},
		{"has a $ before a placeholder, which counts as part of the subject", func(s string) string { return variable().ReplaceAllString(s, "{$1$2}") }},
		{"looks like an MQTT topic, but is read as a NATS subject", fromTopic},
	}
	rules = slices.Concat(spellingRules, []rule{
		{"has a wildcard that is no token of its own, and so matches only itself", fromGlob},
		{"has a > within a token, where it is no wildcard", endAtWildcard},
	})
)

// correct applies the rules in order. why is that of the last one that changed s, or "".
func correct(s string, rules []rule) (meant, why string) {
	for _, rule := range rules {
		if next := rule.correct(s); next != s {
			s, why = next, rule.why
		}
	}
	return s, why
}

// variable matches {name} or {n} as a shell would write it.
var variable = lazyregexp.New(`\$\{(name|n)\}|\$(name)\b`)

// Unquote removes the quotes that a shell or a word processor has left at either end of a value.
func Unquote(s string) string { return strings.Trim(s, "\"'`“”„‟‘’‚‛«»‹›") }

var (
	unescape = strings.NewReplacer(`\>`, ">", `\*`, "*", `\#`, "#", "&gt;", ">", "＞", ">", "＊", "*")
	// zeroWidth lacks the joiners, which some scripts need within words.
	zeroWidth = strings.NewReplacer("\u200b", "", "\u2060", "", "\ufeff", "")
)

func withoutInvisible(s string) string {
	return strings.TrimFunc(zeroWidth.Replace(s), func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
}

// withoutBrackets removes the brackets of a list from either end of an item. It keeps those of
// "a.b[0]" and "{name}".
func withoutBrackets(s string) string {
	for _, pair := range []string{"[]", "()", "{}"} {
		inner := strings.TrimSuffix(strings.TrimPrefix(s, pair[:1]), pair[1:])
		word := len(inner) == len(s)-2 && pair == "{}" && !strings.Contains(inner, ".")
		if inner != s && !word && !strings.ContainsAny(inner, pair) {
			return Unquote(inner)
		}
	}
	return s
}

// endAtWildcard drops what follows a ">", as in "pos.>=SALES". An arrow, as in "a->b", is text.
func endAtWildcard(s string) string {
	before, after, _ := strings.Cut(s, ">")
	switch {
	case after == "", strings.HasSuffix(before, "-"):
		return s
	case before == "", strings.HasSuffix(before, "."):
		return before + ">"
	}
	return before + ".>"
}

// CheckPermission is like [CheckSubject] for a subject that a blank and a queue group may follow.
func CheckPermission(typed string) *Typo {
	subj, queue, _ := strings.Cut(typed, " ")
	wild := strings.Contains(subj, ".") && (strings.HasSuffix(queue, ".>") || strings.HasSuffix(queue, ".*"))
	if queue != "" && (wild || strings.TrimRight(subj, ",;|") != subj) {
		if s := CheckSubject(strings.TrimRight(subj, ",;|") + "," + queue); s != nil {
			return &Typo{Typed: typed, Why: "is a subject and a queue group, not a list", Meant: s.Meant}
		}
	}
	return CheckSubject(subj)
}

// CheckHubRight returns the typo in a subject that an edge may publish to, or nil. The hub
// removes its domain from a subject before it checks the right.
func CheckHubRight(typed string) *Typo {
	rest, ok := strings.CutPrefix(typed, "$JS.hub.API.")
	if !ok {
		return nil
	}
	if !strings.HasPrefix(rest, "$KV.") {
		rest = "$JS.API." + rest
	}
	return &Typo{Typed: typed, Why: "matches nothing, because rights name the hub's API without its domain", Meant: []string{rest}}
}

// CheckStreams returns the typo in an item of a list of streams, or nil.
func CheckStreams(typed string) *Typo {
	items := splitAll(strings.NewReplacer(";", ",", "|", ",").Replace(typed))
	if len(items) == 0 || withoutBrackets(items[0]) == typed {
		return nil
	}
	for i := range items {
		items[i] = withoutBrackets(items[i])
	}
	return &Typo{Typed: typed, Why: "is one stream, not a list", Meant: items}
}

// sparkplug matches the first level of Sparkplug's topics, whose dot does not separate tokens.
var sparkplug = lazyregexp.New(`^(sp[AB]v\d)\.(\d(?:\.|$))`)

// fromTopic converts an MQTT topic or filter, with slashes or with dots, to its subject.
func fromTopic(s string) string {
	if levels := strings.Split(s, "/"); isTopic(s, levels) {
		for i, level := range levels {
			switch level {
			case ">":
				levels[i] = "#"
			case "*":
				levels[i] = "+"
			}
		}
		if f, err := topic.ParseFilter(strings.Join(levels, "/")); err == nil {
			return f.Subject
		}
	}
	tokens := strings.Split(sparkplug().ReplaceAllString(s, "$1//$2"), ".")
	for i, token := range tokens {
		switch token {
		case "+":
			tokens[i] = "*"
		case "#":
			return strings.Join(append(tokens[:i], ">"), ".")
		}
	}
	return strings.Join(tokens, ".")
}

// isTopic reports whether the slashes of s separate levels. They do not in the keys of a bucket, in
// the escapes of package topic, or in a subject such as "files.a/b".
func isTopic(s string, levels []string) bool {
	if len(levels) == 1 || strings.HasPrefix(s, "$KV.") || strings.HasPrefix(s, "$O.") {
		return false
	}
	if slices.ContainsFunc(levels, func(l string) bool { return l == "#" || l == "+" || l == ">" || l == "*" }) {
		return true
	}
	if sparkplug().MatchString(levels[0]) {
		return true
	}
	_, escaped := topic.AppendName(nil, s)
	return !escaped && !strings.Contains(s, ".")
}

// fromGlob makes a token of its own of each wildcard, as in "pos>" or "store-*.sale".
func fromGlob(s string) string {
	tokens := strings.Split(s, ".")
	for i, token := range tokens {
		stem := strings.TrimRight(token, "*>#")
		last := i == len(tokens)-1
		switch {
		case len(token) == 1 || !strings.ContainsAny(token, "*>"): // "C#" is an ordinary token
		case last && stem == "":
			tokens[i] = ">"
		case last && stem != token && !strings.ContainsAny(stem, "*>") && !strings.ContainsAny(stem[len(stem)-1:], "-_/"):
			tokens[i] = stem + ".>"
		case last && strings.HasSuffix(token, ">"):
			tokens[i] = "*.>"
		case strings.Contains(token, "*"):
			tokens[i] = "*"
		}
	}
	return strings.Join(tokens, ".")
}

// Denied returns the subjects that a list of denials covers: each value as it is typed, and every
// other reading of it. A denial that is misread must not fail open. The result may include globs;
// see [plan.IsGlob].
func Denied(typed []string) (all []string) {
	seen := map[string]bool{}
	add := func(s string) {
		if subject.Valid(s) && !seen[s] {
			seen[s], all = true, append(all, s)
		}
	}
	for _, text := range typed {
		for _, s := range Subjects(text) {
			add(s)
			typo := CheckSubject(s)
			if typo == nil {
				continue
			}
			for _, item := range listItems(s) {
				if glob, _ := correct(item, spellingRules); plan.IsGlob(glob) {
					add(glob)
				}
			}
			for _, meant := range typo.Meant {
				add(meant)
				add(strings.ReplaceAll(meant, "//", ".")) // a dot in a topic may be meant as a separator
				if parent, ok := strings.CutSuffix(meant, ".>"); ok && !strings.Contains(s, meant) {
					add(parent) // "hr/#" and "hr*" also match "hr"
				}
			}
		}
		add(text)
	}
	return all
}

// DeniedText lists what a denial of the typed subject covers.
func DeniedText(typed string) string {
	all := Denied([]string{typed})
	for i, s := range all {
		all[i] = strconv.Quote(s)
		if plan.IsGlob(s) {
			all[i] = "all that " + all[i] + " matches as a glob"
		}
	}
	return strings.Join(all, ", ")
}
