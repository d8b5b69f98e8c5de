package meta

import (
	"fmt"
	"testing"
)

func TestRecentIsBounded(t *testing.T) {
	var r recent[bool]
	for i := range 2*remembered + 1 {
		r = r.with(fmt.Sprint(i), true)
	}
	if r = recentOf(r.generations()); r.get(fmt.Sprint(remembered-1)) || !r.get(fmt.Sprint(remembered)) || r.count != 1 {
		t.Error("it keeps the wrong entries")
	}
}
