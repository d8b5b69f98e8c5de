package deliver

import (
	"strings"
	"testing"
)

func TestFromSuccessor(t *testing.T) {
	s := swap{edge: "plant", joined: "2026-05-10T12:00:00Z"}
	for lines, want := range map[string]bool{
		"Edge: plant,Time: 1970-01-01T00:00:00Z,New-Computer: 2026-05-10T12:00:00Z": true,
		"Edge: plant,Time: 2026-05-12T12:00:01Z":                                    true,
		"Edge: other,Time: 2026-05-12T12:00:01Z":                                    false,
		"Edge: plant,Time: 2026-05-10T14:00:00Z":                                    false, // the old computer's clock was ahead
		"Edge: plant,Time: 2026-05-10T11:00:00Z,New-Computer: 2026-05-10T10:00:00Z": false,
		"Edge: plant,Time: 2026-05-15T12:00:00Z,Old-Computer: 2026-05-10T12:00:00Z": false,
	} {
		header := "NATS/1.0\r\nNmqtt-Retain: 1\r\nPetiole-" + strings.ReplaceAll(lines, ",", "\r\nPetiole-") + "\r\n\r\n"
		if got := s.fromSuccessor("plant.state", []byte(header)); got != want {
			t.Errorf("%s: got %v, want %v", lines, got, want)
		}
	}
}
