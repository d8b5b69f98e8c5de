package deliver

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	"petiole/hub/host"
	"petiole/internal/base/spelling"
	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/nats/access/accounts"
	"petiole/node/deliver"
	"petiole/storage"
)

// One mistyped pattern among right ones stops no delivery. This file finds it in `deliver`, and in the bridges' `out`:
// it has never matched a message, and it misses one by the spelling of a single token, or for lack of a last ">".

// typoCheck finds the mistyped patterns of one entry of `deliver`. Only its deliverer calls it.
type typoCheck struct {
	config.Delivery
	host     *host.Host
	unproven []pattern // they have neither matched nor nearly matched
}

func newTypoCheck(h *host.Host, c config.Delivery) *typoCheck {
	check := &typoCheck{Delivery: c, host: h}
	for _, s := range selectionsOf(h, c) {
		for _, written := range s.written {
			check.unproven = append(check.unproven, s.pattern(written))
		}
	}
	return check
}

// findings is a [deliver.Finder].
func (c *typoCheck) findings(msgs []storage.Message, mapped func(string) string) (list []deliver.Finding) {
	for i := 0; i < len(msgs) && len(c.unproven) > 0; i++ {
		subj := msgs[i].Subject
		delivered := subject.MatchesAny(c.Subjects, subj)
		c.unproven = slices.DeleteFunc(c.unproven, func(p pattern) (decided bool) {
			if p.of.bridge != "" && !delivered {
				return false
			}
			seen := p.of.sees(subj, mapped)
			if subject.MatchesAny(p.of.subjects, seen) {
				return subject.MatchesAny(p.subjects, seen)
			}
			meant, nearly := p.respelled(seen)
			if nearly && c.isMistyped(p, meant) {
				cause := deliver.Cause{Bridge: p.of.bridge, Mistyped: p.written, Pattern: meant}
				list = append(list, deliver.Finding{Cause: cause, Example: seen})
			}
			return nearly
		})
	}
	return list
}

// respelled returns the pattern that matches a subject, if only the spelling of one token differs, or the subject is longer.
func (p pattern) respelled(subj string) (written string, ok bool) {
	separator, wildcard, rest := p.of.syntax()
	typed, actual := strings.Split(p.written, separator), strings.Split(subj, ".")
	for i, token := range typed[:min(len(typed), len(actual))] {
		if token == actual[i] || token == wildcard || token == rest {
			continue
		}
		if spelling.Nearest(token, actual[i:i+1]) == "" {
			return "", false
		}
		typed[i] = actual[i]
		written = strings.Join(typed, separator)
		return written, subject.MatchesAny(p.of.pattern(written).subjects, subj)
	}
	if len(actual) <= len(typed) {
		return "", false
	}
	if last := len(typed) - 1; typed[last] == wildcard {
		typed = typed[:last]
	}
	return strings.Join(append(typed, rest), separator), true
}

// isMistyped reports whether nothing explains a pattern that nearly matches.
func (c *typoCheck) isMistyped(p pattern, meant string) bool {
	st, ok := c.host.Engine.StreamOf(cmp.Or(c.Account, accounts.Global), c.Stream)
	if !ok {
		return false
	}
	if stored, _ := st.Pending(p.subjects, 0); stored > 0 {
		return false
	}
	if withoutDigits(p.written) != withoutDigits(meant) {
		return true
	}
	// Shops and machines are numbered, so it may name one that is still silent.
	exported := plannedSubjects(c.host, c.Delivery)
	return len(exported) > 0 && !subject.AnyOverlap(p.subjects, exported)
}

func withoutDigits(s string) string { return strings.Join(strings.FieldsFunc(s, unicode.IsDigit), "") }
