package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDeliverMistakes(t *testing.T) {
	for _, c := range []struct {
		program    Program
		text, want string
	}{
		{Hub, `deliver: [{ stream: DATA }]`, "subjects is missing"},
		{Hub, `deliver: [{ subjects: a }]`, "stream is missing"},
		{Hub, `deliver: [{ stream: "$MQTT_msgs", subjects: a }]`, "cannot be a delivered stream"},
		{Hub, `deliver: [{ stream: DATA, subjects: a }, { stream: DATA, subjects: b }]`, "delivered twice"},
		{Hub, `deliver: [{ stream: DATA, subjects: a }], jetstream: false`, "which is off"},
		{Edge, `imports: [{ bucket: CONFIG, deliver: true }]`, "cannot be delivered"},
		{Edge, `imports: [{ stream: CMD, prefix: york }]`, "add deliver"},
		{Edge, `imports: [{ stream: CMD, filter: "cmd.>", prefix: york, deliver: true }]`, "as the hub sees it"},
		{Edge, `imports: [{ stream: CMD, filter: "york.>", prefix: york, deliver: true }], live: [{ down: cmd, prefix: york }]`, "two copies"},
	} {
		file := filepath.Join(t.TempDir(), "server.conf")
		if err := os.WriteFile(file, []byte(c.text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Load(file, c.program); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.text, err, c.want)
		}
	}
}
