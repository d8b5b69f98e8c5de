package fleet

import (
	"strings"
	"testing"

	"petiole/internal/fleet/rule"
)

func TestAdviceForPartialUpdates(t *testing.T) {
	strict, lenient := &Export{Reduce: "changes fields=a"}, &Export{Reduce: "changes read=json fields=a"}
	for _, c := range []struct {
		advice    string
		namesRead bool
	}{
		{strict.unreadableAdvice(&Readings{LastUnreadable: Unreadable{Seq: 1, Reason: rule.NoFields}}), true},
		{strict.unreadableAdvice(&Readings{LastUnreadable: Unreadable{Seq: 1, Reason: "it is not a JSON object"}}), false},
		{strict.unmatchedAdvice(`"a"`), true},
		{lenient.unmatchedAdvice(`"a"`), false},
	} {
		if strings.Contains(c.advice, "read=json") != c.namesRead {
			t.Errorf("got %s", c.advice)
		}
	}
}
