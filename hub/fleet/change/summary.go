package change

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// class is a set of items that have one form in common.
type class struct {
	form  string
	items []int
}

// classify sorts n items into few classes, the largest first. Each item takes the one of its forms that most
// items have, or among equals the first.
func classify(n int, formsOf func(item int) []string) (classes []class) {
	forms, count := make([][]string, n), map[string]int{}
	for i := range forms {
		forms[i] = formsOf(i)
		for k, form := range forms[i] {
			if !slices.Contains(forms[i][:k], form) {
				count[form]++
			}
		}
	}
	index := map[string]int{}
	for i := range forms {
		form := slices.MaxFunc(forms[i], func(a, b string) int { return count[a] - count[b] })
		if _, ok := index[form]; !ok {
			index[form], classes = len(classes), append(classes, class{form: form})
		}
		classes[index[form]].items = append(classes[index[form]].items, i)
	}
	slices.SortStableFunc(classes, func(a, b class) int { return len(b.items) - len(a.items) })
	return classes
}

// generalised returns a text with the placeholder for the edge's name, and with that for its number too.
func generalised(text, name string) (named, numbered string) {
	named = replaceWord(replaceWord(text, name, "{name}"), plan.Token(name), "{name}")
	return named, replaceWord(named, registry.NumberOf(name), "{n}")
}

// replaceWord replaces a word where it is no part of a longer word or number.
func replaceWord(text, word, by string) string {
	first, _ := utf8.DecodeRuneInString(word)
	joins := func(r rune) bool { return unicode.IsDigit(r) || unicode.IsLetter(r) || r == '}' }
	var b strings.Builder
	for word != "" {
		before, after, found := strings.Cut(text, word)
		if !found {
			break
		}
		b.WriteString(before)
		left, _ := utf8.DecodeLastRuneInString(b.String())
		right, _ := utf8.DecodeRuneInString(after)
		if joins(right) || joins(left) && (!unicode.IsDigit(first) || unicode.IsDigit(left)) { // "till7" has the number 7
			b.WriteString(word)
		} else {
			b.WriteString(by)
		}
		text = after
	}
	return b.String() + text
}

func textForms(text, name string) []string {
	named, numbered := generalised(text, name)
	return []string{text, named, numbered}
}

// Summary is what some edges have in common. Its lines may have {name} and {n}.
type Summary struct {
	Edges []string    `json:"edges"`
	Code  health.Code `json:"code,omitempty"` // of a risky change
	Lines []string    `json:"lines"`
}

// Summarise merges the summaries of single edges that differ only in the edge's name.
func Summarise(single []Summary) []Summary {
	list := []Summary{}
	forms := func(i int) []string { return textForms(strings.Join(single[i].Lines, "\n"), single[i].Edges[0]) }
	for _, c := range classify(len(single), forms) {
		s := Summary{Lines: strings.Split(c.form, "\n")}
		for _, i := range c.items {
			s.Edges = append(s.Edges, single[i].Edges...)
		}
		s.Edges = slices.Compact(s.Edges) // a device and its replacement share a name
		list = append(list, s)
	}
	return list
}

// Names returns "leeds, york", or "12 edges (bath, ely, hull, ...)".
func Names(edges []string) string { return NamesUpTo(3, edges) }

// NamesUpTo is [Names] with another limit.
func NamesUpTo(most int, edges []string) string {
	if len(edges) <= most {
		return strings.Join(edges, ", ")
	}
	return fmt.Sprintf("%s edges (%s, ...)", fleet.Number(uint64(len(edges))), strings.Join(edges[:most], ", "))
}

// riskyChangeClass is one risky change at several edges. The example's texts may have placeholders.
type riskyChangeClass struct {
	registry.RiskyChange
	source  string
	edges   []string
	offline int
}

func classifyRiskyChanges(riskyChanges []registry.RiskyChange) (list []riskyChangeClass) {
	forms := func(i int) []string {
		h := &riskyChanges[i]
		source := cmp.Or(h.Shared, h.Export.Stream, h.Export.Set().String())
		kind := fmt.Sprint(h.Code, h.Account, h.Others)
		return textForms(strings.Join([]string{source, h.Export.To, h.From, h.Reader, kind}, "\x00"), h.Edge)
	}
	for _, c := range classify(len(riskyChanges), forms) {
		parts := strings.Split(c.form, "\x00")
		h := riskyChangeClass{RiskyChange: riskyChanges[c.items[0]]}
		h.source, h.Export.To, h.From, h.Reader = parts[0], parts[1], parts[2], parts[3]
		for _, i := range c.items {
			h.edges = append(h.edges, riskyChanges[i].Edge)
			if riskyChanges[i].Offline {
				h.offline++
			}
			if riskyChanges[i].Time.After(h.Time) {
				h.Time = riskyChanges[i].Time
			}
		}
		h.edges = slices.Compact(h.edges)
		list = append(list, h)
	}
	return list
}

// Warnings describes the risky changes of a change to its author.
func Warnings(riskyChanges []registry.RiskyChange) []Summary {
	list := []Summary{}
	for _, h := range classifyRiskyChanges(riskyChanges) {
		list = append(list, Summary{h.edges, h.Code, h.warning()})
	}
	return list
}

func (h *riskyChangeClass) warning() []string {
	who, s, to := h.edges[0], "s", h.Export.To
	if n := len(h.edges); n > 1 {
		who, s = fleet.Number(uint64(n))+" edges", ""
	}
	switch {
	case h.Code == health.SubjectsShared:
		return h.clashLines()
	case h.Code == health.ExportNoSource:
		return []string{
			fmt.Sprintf("%s export%s the stream %s, but never reported one of that name.", who, s, h.source),
			fmt.Sprintf("For the MQTT topic or the subject, write --export 'topic %s=%s'.", h.source, to),
		}
	case h.Code == health.ExportMissing:
		return []string{
			fmt.Sprintf("%s get%s a user for %s, but no export that is known to take all of it. Other edges may send that to the hub.", who, s, h.source),
			"MQTT messages would be acknowledged and lost. Add the export, unless they are meant to stay at the edge.",
		}
	case h.Code == health.ExportFiltered:
		return []string{fmt.Sprintf("%s send%s %s to %s with another prefix, which the filter of %s leaves out.", who, s, h.source, to, h.Reader)}
	case h.Code == health.ExportEnded && len(h.Export.Except) > 0:
		return []string{fmt.Sprintf("%s no longer export%s %s.", who, s, h.source), fmt.Sprintf("To keep the rest going to %s, add --inside, or `except` in a file.", to)}
	case h.Code == health.ExportEnded:
		return []string{fmt.Sprintf("%s no longer export%s %s, which went to %s.", who, s, h.source, to)}
	}
	instead := " instead of "
	if h.Others {
		instead = ", and other edges to "
	}
	lines := []string{fmt.Sprintf("%s send%s %s to %s%s%s.", who, s, h.source, to, instead, h.From), h.readers()}
	switch {
	case h.Others, h.offline == 0:
		return lines
	case h.offline == 1:
		return append(lines, "1 is offline, and will send its backlog there too.")
	}
	return append(lines, fmt.Sprintf("%s are offline, and will send their backlog there too.", fleet.Number(uint64(h.offline))))
}

func (h *riskyChangeClass) readers() string {
	return fmt.Sprintf("%s feeds %s. %s feeds nothing.", h.From, h.Reader, h.Export.To)
}

// Conditions describes the risky changes that alarm.
func Conditions(riskyChanges []registry.RiskyChange) (list health.List) {
	for _, h := range classifyRiskyChanges(riskyChanges) {
		object := health.Object{Type: "export", Account: h.Account, Name: h.Export.To, Part: h.source}
		if h.Code == health.SubjectsShared || h.Code == health.ExportMissing {
			object = health.Object{Type: "subjects", Account: h.Account, Name: h.source}
		}
		alarm := h.Code.New("%s If that is right, run `hub ack %s`.", h.advice(), h.Code)
		list.Add(alarm.Of(object).Occurred(uint64(len(h.edges)), h.Time))
	}
	return list
}

func (h *riskyChangeClass) advice() string {
	who, to := Names(h.edges), h.Export.To
	switch {
	case h.Code == health.SubjectsShared:
		return strings.Join(h.clashLines(), " ")
	case h.Edge == "":
		return fmt.Sprintf("Put the sink of %s back, and reload: edges fill that stream, and it no longer feeds %s.", to, h.Reader)
	case h.Code == health.ExportEnded:
		return fmt.Sprintf("Export %s again, as with `hub fleet undo`: a change has ended its export to %s at %s.", h.source, to, who)
	case h.Code == health.ExportMissing:
		return fmt.Sprintf("Export %s at %s, as other edges do: a client there may publish on that, and its messages do not reach the hub.", h.source, who)
	case h.Code == health.ExportFiltered:
		return fmt.Sprintf("Widen the filter of %s on %s, or put the former prefix back and deal with the messages since: a change of prefix has hidden %s of %s from it.", h.Reader, to, h.source, who)
	case h.Code == health.ExportNoSource:
		return fmt.Sprintf("Create the stream %s at %s: it is exported, but missing or unused there. For a topic, --remove that export and add 'topic %[1]s=%[3]s'.", h.source, who, to)
	}
	return fmt.Sprintf("Give the stream %s a reader, or correct the export and deal with the messages there: a change has sent it %s of %s. %s", to, h.source, who, h.readers())
}
