package invite

import (
	"encoding/base64"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"petiole/internal/base/saved"
)

func sample() *Token {
	return &Token{
		URLs:   []string{"quic://hub.example:7423", "quic://[2001:db8::1]:7423"},
		Pins:   []string{"sha256:" + strings.Repeat("ab", 32), "sha256:" + strings.Repeat("01", 32)},
		Secret: NewSecret(),
	}
}

func TestToken(t *testing.T) {
	want := sample()
	text := want.String()
	for name, s := range map[string]string{
		"itself":       text,
		"the line":     "edge join " + text + "  # store-1\n",
		"a program":    "/usr/bin/petiole-edge join " + text,
		"broken lines": text[:60] + "\r\n" + text[60:],
		"quotes":       `"` + text + `"`,
	} {
		if got, err := Parse(s); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
	for i := range len(text) {
		for _, s := range []string{text[:i], text[:i] + text[i+1:], text[:i] + "~" + text[i+1:]} {
			if got, err := Parse(s); !errors.Is(err, ErrToken) {
				t.Fatalf("%q is taken for %+v", s, got)
			}
		}
	}
}

// Decoding must be safe for arbitrary input.
func FuzzToken(f *testing.F) {
	b, _ := base64.RawURLEncoding.DecodeString(sample().String())
	f.Add(b[:len(b)-4])
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := Parse(sealed(b))
		if err != nil {
			return
		}
		if again, err := Parse(got.String()); err != nil || !reflect.DeepEqual(again, got) {
			t.Errorf("%+v becomes %+v, %v", got, again, err)
		}
	})
}

func TestParseExport(t *testing.T) {
	for text, want := range map[string]Export{
		"pos.>=SALES":            {Subjects: []string{"pos.>"}, To: "SALES"},
		"pos.>, stock.*.n=SALES": {Subjects: []string{"pos.>", "stock.*.n"}, To: "SALES"},
		"READINGS":               {Stream: "READINGS", To: "READINGS"},
		"READINGS=PLANT":         {Stream: "READINGS", To: "PLANT"},
	} {
		if got, err := ParseExport(text); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "=", "=A", "A=", "pos.>", "a,b"} {
		if got, err := ParseExport(text); !errors.Is(err, ErrExport) {
			t.Errorf("%s: %+v, %v", text, got, err)
		}
	}
}

func TestTokenSavedOnWindows(t *testing.T) {
	want := &Token{URLs: []string{"quic://hub:1"}, Pins: []string{"sha256:" + strings.Repeat("0", 64)}, Secret: NewSecret()}
	line := "edge join " + want.String() + "\r\n"
	for _, text := range []string{"\ufeff" + line, "\xff\xfe" + strings.Join(strings.Split(line, ""), "\x00") + "\x00"} {
		if got, err := Parse(text); err != nil || got.Secret != want.Secret {
			t.Errorf("%q: %v", text, err)
		}
	}
	unmarked := strings.Join(strings.Split(line, ""), "\x00")
	if _, err := Parse(unmarked); !errors.Is(err, ErrToken) || !errors.Is(err, saved.ErrZeros) {
		t.Errorf("UTF-16 without a mark: %v", err)
	}
}

func TestBeginWith(t *testing.T) {
	for first, want := range map[string]string{"a": "[a b c]", "c": "[c a b]", "d": "[d a b]"} {
		if got := fmt.Sprint(BeginWith([]string{"a", "b", "c"}, first)); got != want {
			t.Errorf("%s first: %s, want %s", first, got, want)
		}
	}
}
