package link

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestShortenKeepsTheRemedy(t *testing.T) {
	const remedy = ": raise the limit"
	long := "stream " + strings.Repeat("ö", 300) + remedy
	for n := range len(long) + 1 {
		got := shorten(long, n)
		if len(got) > n || !utf8.ValidString(got) || n >= 30 && (!strings.HasPrefix(got, "stream") || !strings.HasSuffix(got, remedy)) {
			t.Fatalf("%d bytes: %q", n, got)
		}
	}
}
