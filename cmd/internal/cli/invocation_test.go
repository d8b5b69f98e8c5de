package cli

import (
	"os"
	"strings"
	"testing"

	"petiole/internal/config"
)

func TestInspect(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("later.conf", []byte("later_key: 1\njetstream { later: true, store_dir: here }"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args, words, store string
		serves             bool
	}{
		{"-js -sd there", "", "there", true},
		{"--later value --profile 1 -DV -c later.conf", "", "here", true},
		{"-n status --config=later.conf -sd=there", "", "there", true},
		{"-Dt -c later.conf", "", "here", false},
		{"-sl reload -sd there", "", "there", false},
		{"-c later.conf storage backup - --damaged", "storage backup -", "here", false},
		{"--json status --socket s", "status", "", false},
		{"-c .", "", "", true},
		{"-sd", "", "", true},
	} {
		if v := Inspect(config.Edge, strings.Fields(c.args)); strings.Join(v.Words, " ") != c.words || v.StoreDir != c.store || v.Serves != c.serves {
			t.Errorf("%s: %+v", c.args, v)
		}
	}
}
