package bridge

import (
	"slices"

	"petiole/internal/nats/topic"
)

type filters []topic.Filter

func parseFilters(texts ...string) (list filters) {
	for _, text := range texts {
		f, _ := topic.ParseFilter(text) // the configuration has checked it
		list = append(list, f)
	}
	return list
}

func (list filters) match(subj []byte) bool {
	return slices.ContainsFunc(list, func(f topic.Filter) bool { return f.Matches(subj) })
}
