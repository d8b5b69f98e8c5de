package config

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/nats-io/nkeys"
)

func newSeed(t *testing.T) string {
	t.Helper()
	pair, err := nkeys.CreateUser(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	seed, err := pair.Seed()
	if err != nil {
		t.Fatal(err)
	}
	return string(seed)
}

// A user name or password is used exactly as written, even if the parser takes it for a number or
// another type.
func TestLoginsAreTakenAsTyped(t *testing.T) {
	t.Setenv("NUMBER", "0123")
	t.Setenv("QUOTED", `"a b;c"`)
	t.Setenv("WORD", "yes")
	for typed, want := range map[string]string{
		"0123": "0123", "123": "123", "1k": "1k", "1.50": "1.50", "-0": "-0", "yes": "yes", "FALSE": "FALSE", "12e5": "12e5",
		"2024-01-02T03:04:05Z": "2024-01-02T03:04:05Z", "ab#cd": "ab#cd", `"0123"`: "0123", `'a\b'`: `a\b`, `"a&b"`: "a&b",
		"$NUMBER": "0123", "$QUOTED": "a b;c", "$WORD": "yes", "$here": "0042", "$there": "0042",
	} {
		for _, form := range []string{"authorization { user: %, password: % }", "authorization { users: [ { user: %, password: % } ] }", "authorization { token: % }"} {
			text := "here: 0042\nthere: $here\n" + strings.ReplaceAll(form, "%", typed)
			if strings.HasPrefix(typed, "$") && !strings.Contains(typed, "there") {
				text = strings.Replace(text, "there: $here\n", "", 1)
				if typed != "$here" {
					text = strings.Replace(text, "here: 0042\n", "", 1)
				}
			} else if typed != "$there" {
				text = strings.Replace(text, "here: 0042\nthere: $here\n", "", 1)
			}
			c, err := Load(write(t, "x.conf", text), Edge)
			if err != nil {
				t.Errorf("%s: %v", text, err)
				continue
			}
			got := []string{c.Auth.User, c.Auth.Password}
			switch {
			case c.Auth.Token != "":
				got = []string{c.Auth.Token}
			case len(c.Auth.Users) > 0:
				got = []string{c.Auth.Users[0].Name, c.Auth.Users[0].Password}
			}
			for _, s := range got {
				if s != want {
					t.Errorf("%s: %q, want %q", text, got, want)
				}
			}
		}
	}
}

// A name that consists of digits is accepted as text, although the parser reads it as a number.
func TestNamesThatAreNumbers(t *testing.T) {
	c, err := Load(write(t, "x.conf", `
server_name: 0815
jetstream: true
exports: [ 2024, { stream: 007, to: 1k } ]
authorization { users: [ { user: a, password: b, permissions { publish: [ 1.50, 2 ] } } ] }`), Edge)
	if err != nil {
		t.Fatal(err)
	}
	if want := []Export{{Stream: "2024", To: "2024"}, {Stream: "007", To: "1k"}}; c.ServerName != "0815" || !reflect.DeepEqual(c.Exports, want) {
		t.Errorf("%q, %v", c.ServerName, c.Exports)
	}
	if got := c.Auth.Users[0].Permissions.Publish.Allow; !slices.Equal(got, []string{"1.50", "2"}) {
		t.Errorf("%q", got)
	}
}

// The key `keep` of an export accepts a duration in days.
func TestKeep(t *testing.T) {
	c, err := Load(write(t, "x.conf", "jetstream: true\nexports: [ {subjects: a, to: A, keep: 7d}, {subjects: b, to: B, keep: \"12h\", on_full: drop_oldest} ]"), Edge)
	if err != nil {
		t.Fatal(err)
	}
	if e := c.Exports; e[0].Keep.Value() != 7*24*time.Hour || e[1].Keep.Value() != 12*time.Hour || e[1].OnFull != "drop_oldest" {
		t.Errorf("%+v", e)
	}
}

// The password of an edge login is checked like a client's, so a malformed hash is refused.
func TestMalformedHashOfAnEdge(t *testing.T) {
	path := write(t, "x.conf", "jetstream: true\nedges { users: [ { user: a, password: \"$2a$11$...\", streams: A } ] }")
	if _, err := Load(path, Hub); err == nil || !strings.Contains(err.Error(), ":2: edges.users[0].password: begins like a bcrypt hash, but is not one") {
		t.Error(err)
	}
}

// Common typing mistakes are reported with their line and a remedy.
func TestWhatPeopleType(t *testing.T) {
	t.Setenv("BROKEN", "a b;c")
	utf16le := []byte("\xff\xfe")
	for _, u := range utf16.Encode([]rune("port: 4222\n")) {
		utf16le = append(utf16le, byte(u), byte(u>>8))
	}
	for text, want := range map[string]string{
		"\nauthorization { token: $2b$11$abc }":    "FILE:2: a value that begins with $ refers to a variable, and there is none of that name; put it in quotes",
		"authorization { token: $ecret }":          "FILE:1: a value that begins with $ refers to a variable",
		"authorization { token: $BROKEN }":         `FILE:1: the value that BROKEN has in the environment cannot be read; put it in quotes there, as in BROKEN='"..."'`,
		"authorization { token: 555-1234 }":        "FILE:1: Parse error: this begins like a date; put it in quotes",
		"\n\nserver_name: 98765432109876543210":    "FILE:3: a number is too large, or a date is invalid; put it in quotes",
		`authorization { token: "a\u0026b" }`:      `FILE:1: Parse error: \u is not known here; write the character itself, such as & for \u0026`,
		"jetstream { sync_interval: 2m }":          "FILE:1: jetstream.sync_interval: 2m is read as a size here, not as a duration; accepted: always, or a duration such as \"100ms\"; put it in quotes",
		"\nlink { monthly: 1.5GB }":                `FILE:2: Parse error: a value with a point, a comma or a blank needs quotes; write monthly: "1.5GB"`,
		"link {\nmonthly: 1,5GB\n}\n":              `FILE:2: a value with a point, a comma or a blank needs quotes; write monthly: "1,5GB"`,
		"link { rate: 64 kbps }":                   `FILE:1: Parse error: a value with a point, a comma or a blank needs quotes; write rate: "64 kbps"`,
		"edges {\ntcp: [443, 8443]\n}\n":           "FILE:2: Parse error: a number cannot touch the ] of a list; put a blank between them",
		"link { monthly: 1,5GB }":                  `FILE:1: a value with a point, a comma or a blank needs quotes; write monthly: "1,5GB"`,
		"D: 1m\nping_interval: $D":                 "FILE:2: ping_interval: 1m is read as a size",
		string(utf16le):                            "FILE: the file is in UTF-16; save it as UTF-8",
		string(utf16le[2:]):                        "FILE: the file is in UTF-16; save it as UTF-8",
		"":                                         "FILE: the file is empty",
		"\x00\x00\x00\x00":                         "FILE: the file is empty",
		"authorization { token: \"gr\xfcn\" }":     "FILE:1: authorization.token: holds characters that are not in UTF-8; save the file as UTF-8",
		"log_file: a\"b\ninclude x.conf":           "FILE:2: include: the file includes itself",
		"log_file: \"a #b\" include x.conf":        "FILE:1: include: the file includes itself",
		"\ufeffport: 4222\ninclude more.conf":      "FILE:1: the file begins with a byte-order mark; save it as UTF-8 without one",
		"store_dir: a\njetstream { store_dir: b }": "FILE:1: store_dir: jetstream.store_dir names another directory; keep one of them",
		"user: a\nauthorization { token: [ x ] }":  "FILE:1: user: unknown key",
	} {
		path := write(t, "x.conf", text)
		_, err := Load(path, Edge)
		if err == nil || !strings.HasPrefix(strings.ReplaceAll(err.Error(), path, "FILE"), want) {
			t.Errorf("%q:\ngot  %v\nwant %s", text, err, want)
		}
	}
	for _, text := range []string{"\ufeffport: 4111", "\ufeff# a comment\r\nport: 4111\r\n", "\ufeff{ \"port\": 4111 }"} {
		if c, err := Load(write(t, "x.conf", text), Edge); err != nil || c.Port != 4111 {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// An empty included file gets a warning: a power cut may have emptied the file that held the logins.
func TestIncludeThatIsEmpty(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"main.conf": "port: 4222\ninclude logins.conf\n", "logins.conf": "\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cfg, err := Load(filepath.Join(dir, "main.conf"), Edge)
	if err != nil {
		t.Fatal(err)
	}
	if want := "main.conf:2: include: logins.conf is empty"; len(cfg.Warnings) != 1 || !cfg.Warnings[0].Serious || !strings.Contains(cfg.Warnings[0].String(), want) {
		t.Errorf("got %v, want %s", cfg.Warnings, want)
	}
}

// No error message shows a secret, whichever key it was put in.
func TestMessagesShowNoSecrets(t *testing.T) {
	seed, hidden := newSeed(t), "s3cret-Word"
	for _, text := range []string{
		"authorization { users: [ { nkey: SEED } ] }", "authorization { users: [ { nkey: HIDDEN } ] }", "authorization { users: [ { user: SEED, password: x } ] }",
		"authorization { SEED: x }", "authorization { user: a, password: [ HIDDEN ] }", "authorization { token: $HIDDEN }", "authorization { token: HIDDEN HIDDEN }",
		"authorization { user: a, password: x;HIDDEN }", "authorization {\n user: a\n password: x,HIDDEN\n }", "authorization { users: [ { user: a, password: x,HIDDEN: 1 } ] }",
		"authorization { users: [ { user: a, password: x }, { user: a, password: HIDDEN } ] }",
		`hub { urls: ["quic://u:HIDDEN@host"] }`, `hub { urls: "quic://u:a HIDDEN/@?@host" }`, `hub { urls: "u:HIDDEN@host" }`, `hub { urls: "quic://host?password=HIDDEN" }`,
		"hub { urls: \"quic://h\", nkey_seed_file: SEED }", "hub { urls: \"quic://h\", user: a, password: { HIDDEN: 1 } }",
		"server_name: SEED", "no_auth_user: SEED", "listen: SEED", `listen: "nats://u:HIDDEN@host"`, "store_dir: SEED", "client_advertise: SEED",
		"jetstream { store_dir: d }\nexports: [ SEED ]", "jetstream { store_dir: d }\nexports: [ { stream: A, to: SEED } ]",
		`no_auth_user: "nats://u:HIDDEN@host"`, `exports: "quic://u:HIDDEN@host"`, `exports: { stream: A, to: "quic://u:HIDDEN@host" }`,
		`authorization { users: [ { user: "nats://u:HIDDEN@host" } ] }`, `authorization { users: [ { user: "a:HIDDEN@b", password: x }, { user: "a:HIDDEN@b", password: x } ] }`,
	} {
		text = strings.NewReplacer("SEED", seed, "HIDDEN", hidden).Replace(text)
		_, err := Load(write(t, "x.conf", text), Edge)
		if err == nil {
			t.Errorf("%s is accepted", text)
		} else if strings.Contains(err.Error(), seed) || strings.Contains(err.Error(), hidden) {
			t.Errorf("%s:\n%v", text, err)
		}
	}
}

func TestStoreFilesInUTF16AreRefused(t *testing.T) {
	for _, file := range []string{"\xff\xfe#\x00", "\xfe\xff\x00#", "#\x00", "\x00#"} {
		_, choicesErr := ParseChoices(LinkFile, []byte(file))
		_, _, joinedErr := Joined(JoinedFile, []byte(file))
		for _, err := range []error{choicesErr, joinedErr} {
			if err == nil || !strings.Contains(err.Error(), "the file is in UTF-16") {
				t.Errorf("%q: %v", file, err)
			}
		}
	}
}
