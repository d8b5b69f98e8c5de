package deliver

import (
	"petiole/hub/host"
	"petiole/internal/config"
)

// selection is the `subjects` of an entry in `deliver`, or the `out` of a bridge.
type selection struct {
	bridge   string   // empty for `deliver`
	written  []string // subjects, or a bridge's topic filters
	subjects []string
}

// selectionsOf returns those that decide about an entry's messages. That of `deliver` comes first.
func selectionsOf(h *host.Host, c config.Delivery) []*selection {
	selections := []*selection{{written: c.Subjects, subjects: c.Subjects}}
	for _, b := range h.Config().BridgesOf(c.Account) {
		selections = append(selections, &selection{b.Name, b.Out, config.FilterSubjects(b.Out...)})
	}
	return selections
}

// syntax returns the separator of tokens, and the wildcards for one token and for the rest.
func (s *selection) syntax() (separator, wildcard, rest string) {
	if s.bridge != "" {
		return "/", "+", "#"
	}
	return ".", "*", ">"
}

// sees returns the subject that the selection compares for a stored one. A bridge comes after the mappings.
func (s *selection) sees(subj string, mapped func(string) string) string {
	if s.bridge != "" {
		return mapped(subj)
	}
	return subj
}

// pattern is a subject or a topic filter that a selection has, or needs.
type pattern struct {
	of       *selection
	written  string
	subjects []string
}

func (s *selection) pattern(written string) pattern {
	if s.bridge != "" {
		return pattern{s, written, config.FilterSubjects(written)}
	}
	return pattern{s, written, []string{written}}
}
