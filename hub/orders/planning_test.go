package orders

import (
	"strings"
	"testing"

	"petiole/internal/jetstream/api"
)

func TestRemedyForOverlappingSubjects(t *testing.T) {
	for pattern, want := range map[string]string{"orders.old": otherWord, "*.cmd.>": "list its first tokens", ">": "list its first tokens"} {
		err := overlapError(&api.StreamConfig{Name: "CMD", Subjects: []string{"other", pattern}}, "orders.>")
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %q, want %q", pattern, err, want)
		}
	}
}
