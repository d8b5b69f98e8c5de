package saved

import (
	"strings"
	"testing"
	"testing/iotest"
)

func TestText(t *testing.T) {
	for _, c := range []struct {
		name, file, want string
		zeros            bool
	}{
		{name: "empty"},
		{name: "one byte", file: "a", want: "a"},
		{name: "only a mark", file: "\xff\xfe"},
		{name: "UTF-8", file: "€ 𝄞", want: "€ 𝄞"},
		{name: "UTF-8 with a mark", file: "\ufeff€ 𝄞", want: "€ 𝄞"},
		{name: "a second mark is text", file: "\ufeff\ufeffa", want: "\ufeffa"},
		{name: "invalid bytes stay", file: "\x80 \xf6", want: "\x80 \xf6"},
		{name: "invalid bytes stay after a mark", file: "\ufeff\x80", want: "\x80"},
		{name: "UTF-16LE", file: "\xff\xfe\xac\x20 \x00\x34\xd8\x1e\xdd", want: "€ 𝄞"},
		{name: "UTF-16BE", file: "\xfe\xff\x20\xac\x00 \xd8\x34\xdd\x1e", want: "€ 𝄞"},
		{name: "UTF-16 that is cut short", file: "\xff\xfea\x00b", want: "a\ufffd"},
		{name: "UTF-16LE without a mark", file: "a\x00b\x00", want: "a\x00b\x00", zeros: true},
		{name: "UTF-16BE without a mark", file: "\x00a\x00b", want: "\x00a\x00b", zeros: true},
	} {
		got := Text([]byte(c.file))
		if string(got) != c.want || HasZeros(got) != c.zeros {
			t.Errorf("%s: got %q with zeros %v, want %q", c.name, got, HasZeros(got), c.want)
		}
		slow := iotest.OneByteReader(strings.NewReader(c.file))
		if err := iotest.TestReader(Reader(slow), []byte(c.want)); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestFromWindows1252(t *testing.T) {
	const want = "Köln: € 1’234,5"
	if got := FromWindows1252([]byte("K\xf6ln: \x80 1\x92234,5")); string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
