package script_test

import (
	"regexp"
	"testing"

	"petiole/test/scenario/script"
)

func TestShrink(t *testing.T) {
	h, err := script.Parse("# why\nsell count=5\n\ncut way=up for=1s\nsell\nreload\nkill at=hub how=power\nsell count=9\n")
	if err != nil {
		t.Fatal(err)
	}
	fault, before := regexp.MustCompile(`(?s)cut way=up.*kill.*how=power`), h.String()
	got := script.Shrink(h, func(h script.History) bool { return fault.MatchString(h.String()) })
	if want := "cut way=up\nkill how=power\n"; got.String() != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if h.String() != before {
		t.Errorf("the original has become\n%s", h)
	}
}

func TestParseNamesTheLine(t *testing.T) {
	_, err := script.Parse("sell\ncut up\n")
	if want := `line 2: "up" has no value: write KEY=VALUE`; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
