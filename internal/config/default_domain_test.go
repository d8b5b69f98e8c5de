package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDefaultDomain(t *testing.T) {
	const mapped = "[{$JS.API.> [{$JS.far.API.> 100 }]} {$KV.> [{$JS.far.API.$KV.> 100 }]} {$OBJ.> [{$JS.far.API.$OBJ.> 100 }]}]"
	for _, c := range []struct{ text, global, account, warning string }{
		{`jetstream: off, default_js_domain: {"$G": far}`, mapped, "[]", ""},
		{`jetstream: on, default_js_domain: {A: far}`, "[]", mapped, ""},
		{`jetstream: on, default_js_domain: {"$G": far}`, "[]", "[]", "has JetStream here"},
		{`default_js_domain: {A: ""}`, "[]", "[]", "only through a domain"},
		{`default_js_domain: {B: far}`, "[]", "[]", "does not define"},
		{`default_js_domain: far`, "[]", "[]", "has no effect"},
	} {
		path := filepath.Join(t.TempDir(), "edge.conf")
		if err := os.WriteFile(path, []byte(c.text+`, listen: "127.0.0.1:4222", accounts { A { users: [{user: a, password: p}] } }`), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := Load(path, Edge)
		if err != nil {
			t.Fatal(err)
		}
		warnings := fmt.Sprint(cfg.Warnings)
		if fmt.Sprint(cfg.Mappings) != c.global || fmt.Sprint(cfg.Accounts[0].Mappings) != c.account ||
			!strings.Contains(warnings, c.warning) || c.warning == "" && strings.Contains(warnings, "default_js_domain") {
			t.Errorf("%s: got %v and %v, with the warnings %s", c.text, cfg.Mappings, cfg.Accounts[0].Mappings, warnings)
		}
	}
}
