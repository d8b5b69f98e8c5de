package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestVariablesThatDouble(t *testing.T) {
	for _, form := range []string{"v%d: [$v%d, $v%[2]d]\n", "v%d: { a: $v%d, b: $v%[2]d }\n"} {
		text := "store_dir: here\nv0: x\n"
		for i := range 40 {
			text += fmt.Sprintf(form, i+1, i)
		}
		path := write(t, "x.conf", text)
		_, server := Load(path, Hub)
		_, _, fleet := LoadFleet(path)
		_, _, joined := Joined(path, []byte(text))
		for _, err := range []error{server, fleet, joined} {
			if err == nil || !strings.Contains(err.Error(), "more than 5000000 values") {
				t.Errorf("%q: %v", form, err)
			}
		}
		if c := Locate(path, Hub); c == nil || c.JetStream.StoreDir != "here" {
			t.Errorf("%q: located %+v", form, c)
		}
	}
}

func TestIncludesThatDouble(t *testing.T) {
	dir := t.TempDir()
	for i := range 40 {
		text := strings.Repeat(fmt.Sprintf("include f%d\n", i+1), 2)
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint("f", i)), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(dir, "f0")
	if _, err := Load(path, Hub); err == nil || !strings.Contains(err.Error(), "more than 10000 times") {
		t.Error(err)
	}
	if c := Locate(path, Hub); c != nil {
		t.Errorf("located %+v", c)
	}
}

func TestFleetFileBeyondItsLimits(t *testing.T) {
	var subjects []string
	for i := range 20_000 {
		subjects = append(subjects, fmt.Sprintf(`"pos.s%d.>"`, i))
	}
	for want, text := range map[string]string{
		"over 100 blocks and lists": "groups: " + strings.Repeat("[", 1_000_000),
		"inside each other":         "groups: " + strings.Repeat("{a:", 500_000),
		"more than 2500 items":      `groups: [{ edges: ["*"], exports: [{ to: SALES, subjects: [` + strings.Join(subjects, ",") + "] }] }]",
	} {
		path := filepath.Join(t.TempDir(), "fleet.conf")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, _, err := LoadFleet(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %.300v, want %q", err, want)
		}
	}
}
