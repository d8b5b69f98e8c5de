package config_test

import (
	"reflect"
	"strings"
	"testing"

	"petiole/internal/config"
	"petiole/internal/fleet/invite"
)

func TestJoined(t *testing.T) {
	pin := "sha256:" + strings.Repeat("ab", 32)
	token := &invite.Token{URLs: []string{"quic://hub:7423", "quic://[::1]:99"}, Pins: []string{pin, pin}}
	w := invite.Welcome{Name: `Köln "12" / $till\2 \u003e <&>`, Exports: []invite.Export{{Subjects: []string{"pos.>", "$x.*"}, To: "SALES"}, {Stream: "A", To: "4711"}}}
	up, exports, err := config.Joined("joined.conf", w.Config(token))
	if err != nil {
		t.Fatal(err)
	}
	if up.Name != w.Name || !reflect.DeepEqual(up.URLs, token.URLs) || up.Pinned != pin+" "+pin {
		t.Errorf("%+v", up)
	}
	want := []config.Export{{Subjects: []string{"pos.>", "$x.*"}, To: "SALES"}, {Stream: "A", To: "4711"}}
	if !reflect.DeepEqual(exports, want) {
		t.Errorf("%+v", exports)
	}
	for text, says := range map[string]string{
		`name: a`:           "hub is missing",
		`hub: {urls: "x"}`:  "hub.urls: bad value",
		`listen: 1, hub {}`: "listen: unknown key",
		`hub {`:             "joined.conf",
	} {
		if _, _, err := config.Joined("joined.conf", []byte(text)); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", text, err)
		}
	}

	// Exports from the edge's own configuration take precedence over conflicting ones from the
	// hub's invitation.
	c := config.Default()
	c.Exports = []config.Export{{Stream: "A", To: "OTHER"}, want[0]}
	c.Join("joined.conf", up, append(exports, config.Export{Stream: "B", To: "B"}))
	if got := []config.Export{{Stream: "A", To: "OTHER"}, want[0], {Stream: "B", To: "B"}}; !reflect.DeepEqual(c.Exports, got) || len(c.Warnings) != 1 {
		t.Errorf("%+v, %v", c.Exports, c.Warnings)
	}
}

// An export from the configuration file is merged with the invitation's export to the same hub
// stream. A warning names any part that cannot be merged.
func TestJoinMerges(t *testing.T) {
	type list = []config.Export
	by := func(to, subjects string, x config.Export) config.Export {
		x.To, x.Subjects = to, strings.Fields(subjects)
		return x
	}
	plain, shop := config.Export{}, config.Export{Prefix: "shop", Origin: true, Keep: "30d"}
	drops := config.Export{OnFull: "drop_oldest"}
	for name, c := range map[string]struct {
		invited, own, want list
		warns              string
	}{
		"more subjects": {list{by("S", "pos.>", shop)}, list{by("S", "stock.>", plain)}, list{by("S", "pos.> stock.>", shop)}, ""},
		"narrower":      {list{by("S", "pos.>", shop)}, list{by("S", "pos.1 x", plain)}, list{by("S", "pos.> x", shop)}, ""},
		"wider":         {list{by("S", "pos.1", shop)}, list{by("S", "pos.>", plain)}, list{by("S", "pos.>", shop)}, ""},
		"other options": {list{by("S", "a", plain)}, list{by("S", "a", drops)}, list{by("S", "a", drops)}, ""},
		"another prefix": {
			list{by("S", "a", shop)}, list{by("S", "b", config.Export{Prefix: "mine"})}, list{by("S", "a b", shop)}, `different prefix; "shop" applies`,
		},
		"only the configuration drops": {list{by("S", "a", plain)}, list{by("S", "b", drops)}, list{by("S", "a b", plain)}, "different on_full"},
		"only the invitation drops":    {list{by("S", "a", drops)}, list{by("S", "b", plain)}, list{by("S", "a b", plain)}, "different on_full"},
		"one subject goes elsewhere": {
			list{by("S", "a b", shop)}, list{by("T", "b", plain)}, list{by("T", "b", plain), by("S", "a", shop)}, `export of "b" to "S" is off`,
		},
		"crossing subjects": {
			list{by("S", "*.a b", shop)}, list{by("S", "a.*", plain)}, list{by("S", "b a.*", shop)}, `export of "*.a" to "S" is off`,
		},
		"a whole stream": {
			list{{Stream: "A", To: "S", Prefix: "shop"}},
			list{{Stream: "A", To: "S", OnFull: "reject"}},
			list{{Stream: "A", To: "S", Prefix: "shop", OnFull: "reject"}},
			"",
		},
	} {
		cfg := config.Default()
		cfg.Exports = c.own
		cfg.Join("joined.conf", &config.Uplink{}, c.invited)
		if !reflect.DeepEqual(cfg.Exports, c.want) {
			t.Errorf("%s: %+v, want %+v", name, cfg.Exports, c.want)
		}
		if n := len(cfg.Warnings); c.warns == "" && n > 0 || c.warns != "" && (n != 1 || !strings.Contains(cfg.Warnings[0].String(), c.warns)) {
			t.Errorf("%s: warnings %v, want %q", name, cfg.Warnings, c.warns)
		}
	}
}
