package config

import (
	"os"
	"path/filepath"
	"testing"
)

// Exports turn JetStream on, so a file with a mistake still leads to the default store.
func TestLocateWithoutJetStreamBlock(t *testing.T) {
	path := filepath.Join(t.TempDir(), "edge.conf")
	if err := os.WriteFile(path, []byte("exports: [{ subjects: [\"pos.>\"], to: SALES }]\ncolour: x\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if c := Locate(path, Edge); c == nil || !c.JetStream.Enabled {
		t.Errorf("located %+v", c)
	}
}
