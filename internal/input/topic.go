package input

import (
	"errors"
	"fmt"

	"petiole/internal/mqtt/topic"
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
