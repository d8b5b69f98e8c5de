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
