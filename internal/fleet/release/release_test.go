package release

import (
	"bytes"
	"cmp"
	"errors"
	"reflect"
	"strings"
	"testing"
)

var programs = map[string][]byte{"linux-amd64": []byte("one program"), "linux-arm": bytes.Repeat([]byte("another"), 100)}

func sample(t *testing.T) (file, seed []byte, f *File) {
	t.Helper()
	seed, _, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if err := Write(&b, Manifest{Version: "0.10.0", From: "0.4.0", Trial: DefaultTrial}, seed, programs); err != nil {
		t.Fatal(err)
	}
	if f, err = open(b.Bytes()); err != nil {
		t.Fatal(err)
	}
	return b.Bytes(), seed, f
}

func open(b []byte) (*File, error) { return Open(bytes.NewReader(b), int64(len(b))) }

func TestRoundTrip(t *testing.T) {
	_, seed, f := sample(t)
	key, _ := PublicKey(seed)
	_, other, _ := NewKey()
	if _, err := f.Signed.Verify([]string{other}); !errors.Is(err, ErrKey) {
		t.Errorf("with another key: %v", err)
	}
	m, err := f.Signed.Verify([]string{other, key})
	if err != nil {
		t.Fatal(err)
	}
	for platform, want := range programs {
		p, _ := m.Program(platform)
		var got bytes.Buffer
		if err := p.Unpack(&got, f.Packed(p)); err != nil || !bytes.Equal(got.Bytes(), want) {
			t.Errorf("%s: %d bytes, %v", platform, got.Len(), err)
		}
	}
}

func TestEveryChangedByteIsFound(t *testing.T) {
	file, _, whole := sample(t)
	for i := range file {
		changed := bytes.Clone(file)
		changed[i] ^= 1
		// Base64 has spare bits, which change nothing.
		f, err := open(changed)
		if err == nil && (int64(i) >= whole.offsets["linux-amd64"] || !reflect.DeepEqual(f.Signed, whole.Signed)) {
			t.Errorf("byte %d may change", i)
		}
		if _, err := open(file[:i]); err == nil {
			t.Errorf("the file may end after %d bytes", i)
		}
	}
}

func TestFor(t *testing.T) {
	_, _, f := sample(t)
	for _, c := range []struct {
		version, platform string
		want              error
	}{
		{"0.4.0", "linux-arm", nil},
		{"0.10.0-rc.1", "linux-arm", nil},
		{"0.10.0", "linux-arm", ErrNotHigher},
		{"1.0.0", "linux-arm", ErrNotHigher},
		{"0.3.9", "linux-arm", ErrFrom},
		{"custom", "linux-arm", ErrFrom},
		{"0.4.0", "linux-arm64", ErrPlatform},
	} {
		if _, err := f.Manifest.For(c.version, c.platform); !errors.Is(err, c.want) {
			t.Errorf("%s on %s: %v, want %v", c.version, c.platform, err, c.want)
		}
	}
}

func TestCompare(t *testing.T) {
	rising := strings.Fields("1.2 0.1.0-dev 0.1.0 0.9.0+a-b 0.10.0-rc.1 0.10.0 1.0.0")
	for i, a := range rising {
		for j, b := range rising {
			if got := Compare(a, b); got != cmp.Compare(i, j) {
				t.Errorf("Compare(%s, %s) = %d", a, b, got)
			}
		}
	}
}

func TestMalformedManifests(t *testing.T) {
	for name, spoil := range map[string]func(*Manifest){
		"a path as version": func(m *Manifest) { m.Version = "1.0.0/../x" },
		"a leading zero":    func(m *Manifest) { m.Version = "1.00.0" },
		"its own fallback":  func(m *Manifest) { m.From = m.Version },
		"no trial":          func(m *Manifest) { m.Trial = 0 },
		"no program":        func(m *Manifest) { m.Programs = nil },
		"a platform twice":  func(m *Manifest) { m.Programs[1] = m.Programs[0] },
		"a wildcard":        func(m *Manifest) { m.Programs[0].Hash = strings.Repeat("a", 60) + ".*.a" },
		"too large":         func(m *Manifest) { m.Programs[0].UnpackedSize = MaxProgram + 1 },
	} {
		_, seed, f := sample(t)
		spoil(&f.Manifest)
		if _, err := Sign(f.Manifest, seed); err == nil {
			t.Errorf("%s: signed", name)
		}
	}
}

func TestTooOld(t *testing.T) {
	for version, want := range map[string]bool{
		"0.1.0-dev":      true,
		"0.7.9":          true,
		Oldest + "-rc.1": false,
		Oldest:           false,
		"100.0.0":        false,
		"":               false,
	} {
		if got := TooOld(version); got != want {
			t.Errorf("TooOld(%q) = %v", version, got)
		}
	}
}

func TestCheckLink(t *testing.T) {
	for _, c := range []struct {
		release, oldest, hub string
		refusal              string
	}{
		{"0.7.5", "", "1.0.0", "the hub would refuse an edge of 0.7.5"},
		{Oldest, "", "1.0.0", ""},
		{"1.1.0", "1.0.0", "1.0.0", ""},
		{"1.1.0", "1.0.0", "1.0.0-rc.1", ""},
		{"1.2.0", "1.1.0", "1.0.5", "needs a hub of 1.1.0 or later"},
	} {
		err := Manifest{Version: c.release, Oldest: c.oldest}.CheckLink(c.hub)
		if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
