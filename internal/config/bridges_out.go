package config

import (
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/reshape"
	"petiole/internal/base/subject"
	"petiole/internal/nats/mqttspec"
	"petiole/internal/nats/topic"
)

// Shape says how the messages of one filter of `out` leave. The zero value keeps them as they are.
type Shape struct {
	To     reshape.Topic
	Fields []string // paths; nil: the whole payload
}

func validFilter(text string) bool {
	_, err := topic.ParseFilter(text)
	return err == nil
}

// out decodes the filters of a bridge's `out`. Each may be a block with a [Shape].
func (b *Bridge) out(d *decoder, v value, accepts string) {
	d.list(v, func(item value) {
		if _, isBlock := item.raw.(map[string]any); !isBlock {
			stringsKey(&b.Out, validFilter)(d, item, accepts)
			return
		}
		var (
			filters   []string
			to        string
			s         Shape
			hasFields bool
		)
		fields := func(d *decoder, v value, accepts string) {
			hasFields = true
			stringsKey(&s.Fields, reshape.ValidPath)(d, v, accepts)
		}
		if !d.cleanBlock(item, []key{
			{names: []string{"topic"}, accepts: `an MQTT filter such as "+/data/#"`, set: stringsKey(&filters, validFilter)},
			{names: []string{"to"}, accepts: `a topic such as "acme/{1}/{3...}"`, set: nonEmpty(&to)},
			{names: []string{"fields"}, accepts: "a list of JSON fields, such as [total, items.price]", set: fields},
		}) {
			return
		}
		s.To = reshape.Topic(to)
		switch {
		case len(filters) != 1:
			d.fail(item, "the block needs one `topic`", "", "give each filter a block of its own")
		case hasFields && len(s.Fields) == 0:
			d.fail(item, "`fields` is empty", "", "name the fields that may leave")
		case strings.HasPrefix(filters[0], "$"):
			d.fail(item, "`to` and `fields` take no filter that begins with $", "", "write the filter alone")
		case !mqttspec.ValidString([]byte(to)):
			d.fail(item, "`to` is not valid in MQTT", "", "use less than 64 KB of UTF-8")
		case s.To.Check(filters[0]) != nil:
			d.fail(item, fmt.Sprintf("`to` does not fit: %v", s.To.Check(filters[0])), "", "correct it; the levels count from 1")
		default:
			b.addOut(filters[0], s)
		}
	})
}

func (b *Bridge) addOut(filter string, s Shape) {
	b.Out = append(b.Out, filter)
	if s.To == "" && s.Fields == nil {
		return
	}
	if b.Shapes == nil {
		b.Shapes = map[string]Shape{}
	}
	b.Shapes[filter] = s
}

// ambiguousOut returns a filter with a shape that shares topics with another of `out`, or "".
func (b *Bridge) ambiguousOut() string {
	for i, filter := range b.Out {
		others := slices.Delete(slices.Clone(b.Out), i, i+1)
		if _, shaped := b.Shapes[filter]; shaped && subject.AnyOverlap(FilterSubjects(filter), FilterSubjects(others...)) {
			return filter
		}
	}
	return ""
}

// renamedOut returns filters for the topics that `to` gives at the other broker.
func (b *Bridge) renamedOut() (filters []string) {
	for _, filter := range b.Out {
		if to := b.Shapes[filter].To; to != "" {
			filters = append(filters, to.Image(filter))
		}
	}
	return filters
}

// ShapeTerms has a text for each shape, sorted. With onlyFields it ignores `to`.
func (b *Bridge) ShapeTerms(onlyFields bool) (terms []string) {
	for filter, s := range b.Shapes {
		if s.Fields != nil {
			terms = append(terms, fmt.Sprintf("%s with %q", filter, slices.Sorted(slices.Values(s.Fields))))
		}
		if s.To != "" && !onlyFields {
			terms = append(terms, fmt.Sprintf("%s to %s", filter, s.To))
		}
	}
	slices.Sort(terms)
	return terms
}
