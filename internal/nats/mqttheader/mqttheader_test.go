package mqttheader_test

import (
	"testing"

	"petiole/internal/nats/mqttheader"
)

// The names are spelled out, because stores and other releases have them.
func TestIsContent(t *testing.T) {
	for name, want := range map[string]bool{
		"Nmqtt-Pub":          true,
		"Nmqtt-Retain":       true,
		"Nmqtt-Format":       true,
		"Nmqtt-Expiry":       true,
		"Nmqtt-Content-Type": true,
		"Nmqtt-Response":     true,
		"Nmqtt-Untrusted":    true,
		"Nmqtt-Correlation":  true,
		"Nmqtt-Prop":         true,
		"Nmqtt-From":         false,
		"Nmqtt-Home":         false,
		"Nmqtt-Passed":       false,
		"Nmqtt-Final":        false,
		"Nmqtt-Queue":        false,
		"Nmqtt-From-Hub":     false,
		"Nmqtt-User":         false,
		"Nmqtt-Will":         false,
		"Nmqtt-RTopic":       false,
		"Nmqtt-RFlags":       false,
		"Nmqtt-Unknown":      false,
	} {
		if got := mqttheader.IsContent([]byte(name)); got != want {
			t.Errorf("IsContent(%q) = %v, want %v", name, got, want)
		}
	}
}
