package display

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestShortenKeepsTheRemedy(t *testing.T) {
	const remedy = ": raise the limit"
	long := "stream " + strings.Repeat("ö", 300) + remedy
	for n := range len(long) + 1 {
		got := Shorten(long, n)
		if len(got) > n || !utf8.ValidString(got) || n >= 30 && (!strings.HasPrefix(got, "stream") || !strings.HasSuffix(got, remedy)) {
			t.Fatalf("%d bytes: %q", n, got)
		}
	}
}

// Text from an edge is unchanged, except for characters that could mislead a terminal or a reader.
func TestReadable(t *testing.T) {
	long := "x" + strings.Repeat("Köln, größer als я ", 20)
	if got := Readable(long); got != long {
		t.Errorf("%q", got)
	}
	if got := Printable(strings.Repeat("x", 127) + "ö"); got != strings.Repeat("x", 127) {
		t.Errorf("%q", got)
	}
	if got := Printable("\x1b[2J\u009b2J\u202eabc\xff\u200d कि"); got != "?[2J?2J?abc?\u200d कि" {
		t.Errorf("%q", got)
	}
}
