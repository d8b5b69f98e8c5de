package input

import (
	"strings"
	"testing"
	"testing/iotest"
)

func TestFromUTF16(t *testing.T) {
	for text, want := range map[string]string{
		"":                       "",
		"a":                      "a",
		"\xb0C":                  "\xb0C",
		"\xff\xfe\xb0\x00C\x00":  "\ufeff°C",
		"\xfe\xff\x00\xb0\x00C":  "\ufeff°C",
		"a\x00\x3d\xd8\x00\xde":  "a\U0001f600",
		"\x00a\xd8\x3d\x00b\x00": "a\ufffdb",
	} {
		if err := iotest.TestReader(FromUTF16(iotest.OneByteReader(strings.NewReader(text))), []byte(want)); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}
