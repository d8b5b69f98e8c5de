package config

import (
	"os"
	"path/filepath"
	"testing"
)

// A file with exports and no jetstream block has JetStream enabled. Locate must report that even if
// the file has a mistake, so that commands find the default store directory.
func TestLocateWithoutJetStreamBlock(t *testing.T) {
	path := filepath.Join(t.TempDir(), "edge.conf")
	if err := os.WriteFile(path, []byte("exports: [{ subjects: [\"pos.>\"], to: SALES }]\ncolour: x\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if c := Locate(path, Edge); c == nil || !c.JetStream.Enabled {
		t.Errorf("located %+v", c)
	}
}

// A command's environment may lack the variables of the service.
func TestLocateInUnparsedFile(t *testing.T) {
	t.Setenv("STORE", "/env")
	for text, want := range map[string]string{
		"jetstream { store_dir: /new/a\n// store_dir: /old\n# store_dir: /old\n}": "/new/a",
		"include js.conf": "/included",
		"include js.conf\ninclude x.conf\ninclude x.conf": "/included",
		"DIR = \"/a b\"\njetstream { store_dir: $DIR }":   "/a b",
		"jetstream { store_dir: $STORE }":                 "/env",
		"jetstream { store_dir: $NO_SUCH_DIR }":           "$NO_SUCH_DIR",
		"tls {\njetstream { store_dir: nested }":          "nested",
		"store_dir: a\nstore_dir: b":                      "b",
	} {
		path := write(t, "x.conf", "authorization { token: $NO_SUCH_TOKEN }\n"+text)
		if err := os.WriteFile(filepath.Join(filepath.Dir(path), "js.conf"), []byte(`jetstream { store_dir: "/included" }`), 0o600); err != nil {
			t.Fatal(err)
		}
		if c := Locate(path, Edge); c == nil || c.JetStream.StoreDir != want {
			t.Errorf("%q: located %+v, want %s", text, c, want)
		}
	}
}
