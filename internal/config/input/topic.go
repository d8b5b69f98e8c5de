package input

import (
	"errors"
	"fmt"
	"strings"

	"petiole/internal/nats/topic"
)

// TopicMark precedes an MQTT topic filter where a subject is expected.
const TopicMark = "topic "

// TopicSubjects returns the subjects of an MQTT topic filter. One that ends in "/#" has two.
func TopicSubjects(filter string) ([]string, error) {
	switch f, err := topic.ParseFilter(filter); {
	case err != nil:
		return nil, fmt.Errorf("%q is no MQTT topic filter: %w", filter, err)
	case f.Share != "":
		return nil, errors.New("a shared subscription names no topics: leave out $share and its group")
	case f.Parent != "":
		return []string{f.Subject, f.Parent}, nil
	default:
		return []string{f.Subject}, nil
	}
}

// CutTopic returns the filter in "topic FILTER", and whether text has that form. Commas and blanks
// belong to the filter.
func CutTopic(text string) (filter string, ok bool) { return strings.CutPrefix(text, TopicMark) }

// SubjectsFlag is a [ListFlag] that also takes "topic FILTER", and collects its subjects.
type SubjectsFlag []string

func (*SubjectsFlag) String() string { return "" }

// Type names the kind of value in a help text.
func (*SubjectsFlag) Type() string { return "strings" }

// Set adds the subjects of one occurrence of the flag.
func (l *SubjectsFlag) Set(text string) error {
	filter, ok := CutTopic(text)
	if !ok {
		return (*ListFlag)(l).Set(text)
	}
	subjects, err := TopicSubjects(filter)
	*l = append(*l, subjects...)
	return err
}
