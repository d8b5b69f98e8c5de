package uplink

import (
	"slices"
	"testing"

	"petiole/internal/config"
)

func TestMaskSpellsNoPassword(t *testing.T) {
	for password, masked := range map[string]bool{
		"store-1": false, "store": false, "till": false, "nats": false, "SALES": false, "pos": false, "shop": false,
		"store-1x": true, "til": true, "nats!": true, "SALES1": true,
	} {
		c := &config.Config{Uplink: &config.Uplink{Name: "store-1"}}
		c.JetStream.StoreDir, c.Exports = "/srv/shop", []config.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}
		c.Auth.Users = []config.User{{Name: "till", Password: password}}
		if got := slices.Contains(secretsOf(c), password); got != masked {
			t.Errorf("%s: masked: %v", password, got)
		}
	}
}
