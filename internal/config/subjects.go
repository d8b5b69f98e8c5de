package config

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	"petiole/internal/config/input"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/secret"
)

// warnTypo reports a typo, which may be nil.
func (d *decoder) warnTypo(v value, typo *input.Typo, consequence string) {
	if typo == nil {
		return
	}
	d.warnings = slices.DeleteFunc(d.warnings, func(p *Problem) bool { // this warning says more
		return p.What == hasTypographicQuotes && p.File == v.file && p.Line == v.line && p.Key == v.key
	})
	d.warn(v, secret.MaskKeys(typo.What())+consequence, secret.MaskKeys(typo.Remedy()))
}

// subjectListKey is like stringsKey, and warns of slips. An item may be "topic FILTER", or end in a queue group.
func subjectListKey(to *[]string, valid func(string) bool) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		d.list(v, func(item value) {
			typed, _ := item.raw.(string) // advice must keep {user}
			pasted, planned := d.warnPastedACL(item, typed), d.plannedUser != ""
			if planned && !d.fillUser(&item) {
				return
			}
			if (planned || !pasted) && d.topic(item, to) { // a server's file has no {user}, so it cannot mean that line
				return
			}
			text, ok := d.text(item)
			if !ok || !valid(text) {
				d.wrong(item, accepts)
				return
			}
			if !pasted {
				d.warnTypo(item, input.CheckPermission(cmp.Or(typed, text)), "")
			}
			if plan.HasPlaceholder(strings.ToLower(text)) {
				d.checkBraces(item, text)
			}
			*to = append(*to, text)
		})
	}
}

// streamListKey is like stringsKey, and warns of an item that looks like a list.
func streamListKey(to *[]string, valid func(string) bool) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		before := len(*to)
		stringsKey(to, valid)(d, v, accepts)
		for _, name := range (*to)[before:] {
			d.warnTypo(v, input.CheckStreams(name), "")
		}
	}
}

// topic adds the subjects of a value to a list, if it has the form "topic FILTER". It reports whether it has.
func (d *decoder) topic(v value, to *[]string) bool {
	text, _ := v.raw.(string)
	filter, ok := input.CutTopic(text)
	if ok {
		subjects, err := input.TopicSubjects(filter)
		d.passes(v, err)
		*to = append(*to, subjects...)
	}
	return ok
}

// split returns the subjects in a value of an export or a live entry.
func (d *decoder) split(v value, text string) []string {
	subjects := []string{text}
	if !d.keepCommas {
		subjects = input.Subjects(text)
	}
	for _, s := range subjects {
		d.warnTypo(v, input.CheckSubject(s), "")
	}
	return subjects
}

// exportSubjectsKey returns a function that stores the subjects of an export.
func exportSubjectsKey(to *[]string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		d.list(v, func(item value) {
			if d.topic(item, to) {
				return
			}
			text, ok := d.text(item)
			subjects := d.split(item, text)
			if !ok || !allValid(subjects) {
				d.wrong(item, accepts)
				return
			}
			*to = append(*to, subjects...)
		})
	}
}

// liveSubjectsKey returns a function that stores a live entry's value as typed in to, and its
// subjects in list.
func liveSubjectsKey(to *string, list *[]string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		nonEmpty(to)(d, v, accepts)
		if !d.topic(v, list) {
			*list = d.split(v, *to)
		}
	}
}

func allValid(subjects []string) bool {
	return len(subjects) > 0 && !slices.ContainsFunc(subjects, func(s string) bool { return !validSubject(s) })
}

// denyKey returns a function that adds the values of `link { deny }`, as typed, to a list. Pass
// that through [input.Denied].
func denyKey(to *[]string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		d.list(v, func(item value) {
			if d.topic(item, to) {
				return
			}
			text, ok := d.text(item)
			subjects := input.Subjects(text)
			if !ok || !allValid(subjects) {
				d.wrong(item, accepts)
				return
			}
			for _, s := range subjects {
				d.warnTypo(item, input.CheckSubject(s), ", so it denies "+secret.MaskKeys(input.DeniedText(s)))
			}
			d.checkBraces(item, text)
			*to = append(*to, text)
		})
	}
}

// FilterTypo returns the typo in the filter of an import, or nil.
func FilterTypo(i plan.Import) *input.Typo {
	typo := input.CheckSubject(i.Filter)
	if strings.HasPrefix(i.Stream, plan.BucketPrefix) && !strings.ContainsAny(i.Filter, "#+*>,'\"") {
		return nil // a key may have slashes
	}
	if typo != nil && len(typo.Meant) > 1 {
		typo.Why, typo.Meant = "is one filter, and an import cannot have several", typo.Meant[:1]
	}
	return typo
}

// checkPlaceholders warns of words in braces in an export. Only its prefix may have {name} and {n}.
func (d *decoder) checkPlaceholders(v value, e *Export) {
	d.checkBraces(v, e.Prefix)
	for _, text := range slices.Concat([]string{e.To, e.RawTo, e.Stream}, e.Subjects, e.Except) {
		if word := plan.BracedWord().FindString(text); plan.HasPlaceholder(strings.ToLower(word)) && !d.placeholders {
			d.warn(v, word+" is used as typed", "only `prefix` takes {name} and {n}, in lower case")
		}
	}
}

// checkBraces warns of a word in braces, other than {name} and {n}, in a value that takes those.
func (d *decoder) checkBraces(v value, text string) {
	text, _ = plan.Expand(text, "edge-1") // cannot fail for this name
	if word := plan.BracedWord().FindString(text); word != "" {
		d.warn(v, word+" is used as typed", "write {name} for the edge's name, or {n} for its number, in lower case")
	}
}

// ExpandDenials returns the denied subjects, and what those with placeholders may mean for an edge
// with these names. It does not change denied.
func ExpandDenials(denied []string, names ...string) []string {
	all := slices.Clone(denied)
	for _, text := range denied {
		for _, name := range names {
			if name == "" || !plan.HasPlaceholder(text) {
				continue
			}
			for _, s := range []string{
				ExpandPrefix(text, name), ExpandPrefix(text, plan.Token(name)), ExpandPrefix(strings.ReplaceAll(text, "{name}", name), name),
			} {
				if validSubject(s) && !slices.Contains(all, s) {
					all = append(all, s)
				}
			}
		}
	}
	return all
}

// ExpandPrefix returns the prefix of an export in the configuration of the named edge, without
// placeholders. {n} is the whole name if that does not end with a number. For name, pass the token
// that the hub has chosen, if there is one.
func ExpandPrefix(prefix, name string) string {
	if strings.ContainsFunc(name, func(r rune) bool { return r > unicode.MaxASCII }) {
		name = plan.Spell(name) // plan.Token drops the letters that tell such names apart
	}
	for _, text := range []string{prefix, strings.ReplaceAll(prefix, "{n}", "{name}")} {
		for _, name := range []string{name, plan.Spell(name)} {
			if expanded, err := plan.Expand(text, name); err == nil {
				return expanded
			}
		}
	}
	return prefix
}
