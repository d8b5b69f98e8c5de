package uplink

import (
	"slices"
	"testing"

	"petiole/internal/config"
)

func TestMaskSpellsNoPassword(t *testing.T) {
	for password, masked := range map[string]bool{"store-1": false, "store": false, "till": false, "store-1x": true, "til": true} {
		c := &config.Config{Uplink: &config.Uplink{Name: "store-1"}}
		c.Auth.Users = []config.User{{Name: "till", Password: password}}
		if got := slices.Contains(secretsOf(c), password); got != masked {
			t.Errorf("%s: masked: %v", password, got)
		}
	}
}
