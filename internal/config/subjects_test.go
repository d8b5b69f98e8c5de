package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"petiole/internal/fleet/invite"
)

// effect describes what crosses the link of an edge with that configuration.
func effect(c *Config) string {
	var parts []string
	for _, e := range c.Exports {
		parts = append(parts, fmt.Sprintf("%q=%s keep %v", e.Subjects, e.To, e.Keep.Value()))
	}
	for _, l := range c.Link.Live {
		parts = append(parts, l.String())
	}
	if len(c.Link.Deny) > 0 {
		parts = append(parts, "deny "+strings.Join(slices.Sorted(slices.Values(c.Link.Deny)), " "))
	}
	return strings.Join(parts, "; ")
}

func TestSlipsAndRepeats(t *testing.T) {
	t.Setenv("DENIED", `"env.>"`)
	for _, c := range []struct{ text, effect, warning string }{
		{`exports: [{ subjects: "pos.>,stock.>", to: S }]`, `["pos.>" "stock.>"]=S keep 0s`, ""},
		{`exports: [{ subjects: "pos.a,b", to: S }]`, `["pos.a,b"]=S keep 0s`, `is one subject, not a list; write a list: ["pos.a", "b"]`},
		{`exports: [{ subjects: ["plant/#"], to: S }]`, `["plant/#"]=S keep 0s`, `write "plant.>"`},
		{`exports: [{ subjects: [“pos.>”], to: S }]`, `["“pos.>”"]=S keep 0s`, `write "pos.>"`},
		{`exports: [{ subjects: a, to: S, keep: 7 }]`, `["a"]=S keep 7s`, "keep: 7 has no unit, so it means 7 seconds"},
		{`exports: [{ subjects: a, to: S, keep: 2d, prefix: "{name}" }]`, `["a"]=S keep 48h0m0s`, ""},
		{`exports: [{ subjects: a, to: S, prefix: "{Name}" }]`, `["a"]=S keep 0s`, "{Name} is used as typed"},
		{`exports: [{ subjects: a, to: S, prefix: "{shop}" }]`, `["a"]=S keep 0s`, "{shop} is used as typed"},
		{`exports: [{ subjects: "a.>=S", to: S }]`, `["a.>=S"]=S keep 0s`, `write "a.>"`},
		{`link { deny: "[hr.>,pay.>]" }`, "deny [hr.> [hr.>,pay.>] hr.> pay.> pay.>]", "has the brackets of a list"},
		{`server_name: s, link { deny: "{name}.hr.>" }`, "deny s.hr.> {name}.hr.>", ""},
		{`link { deny: "{shop}.hr.>" }`, "deny {shop}.hr.>", "{shop} is used as typed"},
		{`authorization { user: u, password: p, permissions { subscribe { deny: "a.>, b.>" } } }`, "", `["a.>", "b.>"]`},
		{`authorization { user: u, password: p, permissions { subscribe { deny: "{Name}.hr.>" } } }`, "", "{Name} is used as typed"},
		{`live: [{ up: "a.>, b.*" }]`, "up a.>; up b.*", ""},
		{`live: [{ down: "cmd>" }]`, "down cmd>", `write "cmd.>"`},
		{`imports: ["JOBS:jobs/#"]`, "", `write "jobs.>"`},
		{`imports: [{ bucket: B, filter: "dir/key" }]`, "", ""},
		{`link { deny: "hr.>,pay.>" }`, "deny hr.> hr.>,pay.> pay.>", ""},
		{`link { deny: "hr/#" }`, "deny hr hr.> hr/#", `so it denies "hr/#", "hr.>", "hr"; write "hr.>"`},
		{`link { deny: "hr*" }`, "deny hr hr* hr.>", `so it denies all that "hr*" matches as a glob, "hr.>", "hr"; write`},
		{`server_name: s, link { deny: "${name}.hr" }`, "deny $s.hr ${name}.hr s.hr {name}.hr", `write "{name}.hr"`},
		{`exports: [{ subjects: a, to: "A,B" }]`, `["a"]=A,B keep 0s`, "is one stream"},
		{`imports: ["A,B"]`, "", "is one stream"},
		{"server_name:\u00a0s", "", "server_name: has the invisible character U+00A0"},
		{"authorization { user: u, password: \"p\u200b\" }", "", "password: has the invisible character U+200B"},
		{`authorization { user: u, password: p, permissions { subscribe { deny: "spBv1.0.> q" } } }`, "", `write "spBv1//0.>"`},
		{`websocket { port: 80, no_tls: true, no_auth_user: "" }, log_file: ""`, "", ""},

		{"link { deny: [\"hr.>\"] }\nlink { rate: \"64kbit/s\" }", "deny hr.>", ":2: link: is set on line 1 and again on line 2"},
		{"link {\n deny: a # }\n deny = ['b'\n c]\n}", "deny a b c", "link.deny: is set on line 2 and again on line 3, and both count"},
		{"D: [a]\n\"link\": { deny: [$DENIED], plan: ask, deny $D }; link { deny: b }", "deny a b env.>", "link: is set on line 2"},
		{"include first.conf\nlink { deny: b }", "deny a b", "first.conf and again on line 2"},
		{"link { deny: \"a..b\" }\nlink {}", "", `:1: link.deny: bad value "a..b"`},
		{"exports: [A]\n// exports: [B]\nexports: [{ subjects: c, to: C }]", `["c"]=C keep 0s`, "exports: is set on line 1 and again on line 3"},
		{"exports: [{ subjects: a, subjects: b, to: S }]", `["b"]=S keep 0s`, "exports.subjects: is set on line 1"},
		{"include first.conf\nport: 2", "deny a", ""},
		{"P: 1\nport: $P\nP: 2\nping_max: $P\nserver_name: \"port:{\\\"\"", "", ""},
	} {
		path := write(t, "x.conf", c.text)
		if err := os.WriteFile(filepath.Join(filepath.Dir(path), "first.conf"), []byte("port: 1\nlink { deny: a }"), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := Load(path, Edge)
		if err != nil {
			t.Errorf("%s: %v", c.text, err)
			continue
		}
		warnings := (&Error{Problems: cfg.Warnings}).Error()
		if got := effect(cfg); got != c.effect || !strings.Contains(warnings, c.warning) || c.warning == "" && warnings != "" {
			t.Errorf("%s:\n got %s, warnings %q\nwant %s, warning %q", c.text, got, warnings, c.effect, c.warning)
		}
	}
}

func TestDenialsAddUpInTheStore(t *testing.T) {
	c, err := ParseChoices(LinkFile, []byte("\ufefflink { deny: \"hr/#\" }\nlink { plan: ask }"))
	if got := c.AddTo(Default().Link).Deny; err != nil || !slices.Contains(got, "hr.>") || len(c.Warnings) != 2 {
		t.Errorf("denied %q, warnings %v, error %v", got, c.Warnings, err)
	}
	c, err = ParseChoices(LinkFile, []byte("\n"))
	if err != nil || len(c.Warnings) != 1 || !strings.Contains(c.Warnings[0].What, "denies nothing") || c.AddTo(Default().Link).Plan != "ask" {
		t.Errorf("an empty file: warnings %v, error %v", c.Warnings, err)
	}
	if _, err := ParseChoices(LinkFile, make([]byte, 80)); err == nil {
		t.Error("a file of zeros lifts the denials")
	}
}

func TestExpandPrefix(t *testing.T) {
	for _, c := range [][3]string{
		{"{name}", "Leeds North", "Leeds_North"},
		{"{name}.till", "Москва", "Moskva.till"},
		{"s{n}", "store-7", "s7"},
		{"s.{n}", "york", "s.york"},
		{"{name}", "Shop Казань", "Shop_Kazan"},
		{"{name}.{n}", "Köln 7", "Koln_7.7"},
	} {
		if got := ExpandPrefix(c[0], c[1]); got != c[2] {
			t.Errorf("%q: %q", c, got)
		}
	}
}

// The scanner ends on any text, because an included file may change after the parser has read it.
func FuzzRepeats(f *testing.F) {
	for _, text := range []string{"a { b: [1, {c: 'x'}] }\na: (\nx\n)\n", "a: [}", "a: \"\\", "link { deny: $", "a: (", "include", "a {b}"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		d := &decoder{}
		d.checkRepeats(d.scan(filepath.Join(t.TempDir(), "x.conf"), []byte(strings.ReplaceAll(text, "..", ""))))
		if len(d.problems) > 0 {
			t.Errorf("a repeat is refused: %v", d.problems)
		}
	})
}

func TestPlaceholdersTakeTheHubsToken(t *testing.T) {
	for token, want := range map[string]string{"K_ln": "K_ln", "": "Koln", "a\nb: c": "Koln"} {
		c, err := Load(write(t, "x.conf", `exports: [{ subjects: a, to: A, prefix: "{name}" }], link { deny: "{name}.hr.>" }`), Edge)
		if err != nil {
			t.Fatal(err)
		}
		w := invite.Welcome{Name: "Köln", NameToken: token}
		up, _, err := Joined(JoinedFile, w.Config(&invite.Token{URLs: []string{"quic://hub:1"}, Pins: []string{"sha256:" + strings.Repeat("0", 64)}}))
		if err != nil {
			t.Fatal(err)
		}
		c.SetJoined(&JoinedHub{File: JoinedFile, Uplink: up})
		if c.Exports[0].Prefix != want || !slices.Contains(c.Link.Deny, want+".hr.>") || !slices.Contains(c.Link.Deny, "Köln.hr.>") {
			t.Errorf("token %q: prefix %q, denied %q", token, c.Exports[0].Prefix, c.Link.Deny)
		}
	}
}

func TestRepeatsThatDropSettings(t *testing.T) {
	const bridge = `bridges: [{ url: "mqtt://cloud", out: "a/#" }]`
	for text, drops := range map[string]bool{
		"mqtt { port: 1, " + bridge + " }\nmqtt { port: 1 }":                                   true,
		"mqtt { port: 1 }\nmqtt { port: 2, " + bridge + " }":                                   false,
		"mqtt { port: 1, " + bridge + ", bridges: [] }":                                        true,
		"jetstream { max_mem: 1MB }\njetstream: true":                                          true,
		"exports: [A]\nexports: [A, B]":                                                        false,
		"exports: [A]\nexports: [B]":                                                           true,
		"mqtt { port: 1, authorization { token: t } }\nmqtt { port: 1 }":                       true,
		"mqtt { authorization { token: t } }\nmqtt { authorization { timeout: 1 } }":           true,
		"mqtt { authorization { token: t } }\nmqtt { authorization { token: t, timeout: 1 } }": false,
		"link { deny: a }\nlink { plan: ask }":                                                 false,
		"port: 1\nport: 2":                                                                     false,
	} {
		c, err := Load(fileWith(t, text), Edge)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.CheckRepeats(); (err != nil) != drops {
			t.Errorf("%s: %v", text, err)
		}
	}
}
