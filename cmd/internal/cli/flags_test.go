//go:build !windows

package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petiole/internal/config"
	"petiole/node"
)

// Flags are applied before the file is validated, so -js satisfies settings that need JetStream.
func TestFlagsCountForTheFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "hub.conf")
	if err := os.WriteFile(path, []byte("listen: \"127.0.0.1:-1\"\nedges { listen: \"127.0.0.1:-1\" }\njetstream: off\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		flags []string
		want  int
	}{{nil, node.ExitConfig}, {[]string{"-js", "-sd", t.TempDir()}, node.ExitOK}, {[]string{"-sd", t.TempDir()}, node.ExitConfig}} {
		var out bytes.Buffer
		if code := Run(Program{Server: node.Program{Program: config.Hub}}, append([]string{"-t", "-c", path}, c.flags...), &out, &out); code != c.want {
			t.Errorf("%q: exit code %d, want %d\n%s", c.flags, code, c.want, &out)
		}
	}
}

// Errors mask a password in a URL, even in a flag that does not expect a URL.
func TestErrorsShowNoSecrets(t *testing.T) {
	for _, flags := range [][]string{
		{"-t", "--client_advertise", "nats://u:hidden@host"}, {"-p", "nats://u:hidden@host"}, {"nats://u:hidden@host"}, {"-c", "nats://u:hidden@host"},
	} {
		var out bytes.Buffer
		if code := Run(Program{Server: node.Program{Program: config.Edge}}, flags, &out, &out); code == node.ExitOK || strings.Contains(out.String(), "hidden") {
			t.Errorf("%q: exit code %d\n%s", flags, code, &out)
		}
	}
}

func TestHTTPFlags(t *testing.T) {
	for _, tc := range []struct {
		http, https int
		tls         bool
		want        config.HTTP
		err         string
	}{
		{http: 8222, want: config.HTTP{Host: "h", Port: 8222}},
		{http: -1, want: config.HTTP{Host: "h", Port: -1}},
		{want: config.HTTP{Host: "h"}},
		{https: 443, tls: true, want: config.HTTP{Host: "h", TLSPort: 443}},
		{https: 443, err: "needs a certificate"},
		{http: 1, https: 2, tls: true, err: "exclude each other"},
		{http: 70000, err: "--http_port 70000: accepted"},
	} {
		cfg := config.Default()
		cfg.HTTP = config.HTTP{Host: "h", Port: 1}
		if tc.tls {
			cfg.TLS = &config.TLS{}
		}
		err := (&Flags{HTTP: tc.http, HTTPS: tc.https}).listenHTTP(cfg)
		switch {
		case tc.err != "" && (err == nil || !strings.Contains(err.Error(), tc.err)):
			t.Errorf("%+v: %v", tc, err)
		case tc.err == "" && (err != nil || cfg.HTTP != tc.want):
			t.Errorf("%+v: %+v, %v", tc, cfg.HTTP, err)
		}
	}
}

func TestCheckOfFlags(t *testing.T) {
	const users = "authorization { users: [{ user: till, password: b }] }"
	for _, c := range []struct {
		file, flags string
		code        int
		want        string
	}{
		{users, "--user till --pass b", node.ExitOK, "--user: replaces all logins of the file"},
		{users, "--auth t", node.ExitOK, "--auth: replaces all logins of the file"},
		{"authorization { user: a, password: b }", "--user till --pass b", node.ExitOK, ""},
		{"", "--user till --pass b --auth t", node.ExitOK, "--user: has no effect beside --auth"},
		{"", "", node.ExitOK, "-t alone checks no file"},
		{"mqtt { port: 4222 }", "", node.ExitConfig, "edge.conf:1: mqtt: `listen` has port 4222 too"},
		{"mqtt { port: 4222 }", "-p 4223 --auth t", node.ExitOK, ""},
		{"", "-a 127.0.0.1 -m 4222", node.ExitConfig, "http: `listen` has port 4222 too"},
		{`host: 127.0.0.1, mqtt { listen: "127.0.0.2:4222" }`, "", node.ExitOK, ""},
		{`host: "127.0.0.1:4222"`, "", node.ExitConfig, "includes a port"},
		{"store_dir: s", "-a ::1", node.ExitOK, "store_dir: JetStream is off"},
		{"store_dir: s", "-a ::1 -js", node.ExitOK, ""},
		{"ports_file_dir: no/such", "", node.ExitOK, "ports_file_dir: there is no directory"},
		{"log_file: no/such/log", "", node.ExitOK, "log_file: there is no directory"},
		{"https_port: 8222", "-m 8222", node.ExitOK, "-m: replaces the file's `https`"},
		{`host: "::1"`, "", node.ExitOK, ""},
		{`mqtt { listen: "0.0.0.0:1883" }`, "", node.ExitOK, "or put 127.0.0.1 into `listen` in `mqtt`"},
	} {
		args := strings.Fields("-t " + c.flags)
		if c.file != "" {
			path := filepath.Join(t.TempDir(), "edge.conf")
			if err := os.WriteFile(path, []byte(c.file), 0o600); err != nil {
				t.Fatal(err)
			}
			args = append(args, "-c", path)
		}
		var stdout, stderr bytes.Buffer
		code := Run(Program{Server: node.Program{Program: config.Edge}}, args, &stdout, &stderr)
		if got := stderr.String(); code != c.code || !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s %s: exit code %d and %q, want %d and %q", c.flags, c.file, code, got, c.code, c.want)
		}
	}
}

// A program that started before the file lost its last export still has its socket.
func TestSocketAfterJetStreamIsTurnedOff(t *testing.T) {
	dir := t.TempDir()
	f := &Flags{Config: filepath.Join(dir, "edge.conf")}
	if err := os.WriteFile(f.Config, []byte("store_dir: '"+dir+"'"), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := Command(Program{})
	if _, err := f.SocketPath(cmd); err == nil {
		t.Error("there is no socket yet")
	}
	want := filepath.Join(dir, "admin.sock")
	if err := os.WriteFile(want, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := f.SocketPath(cmd); got != want {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestFlagsThatLiftGuards(t *testing.T) {
	dir := t.TempDir()
	a, b := filepath.Join(dir, "a.conf"), filepath.Join(dir, "b.conf")
	for _, path := range []string{a, b} {
		if err := os.WriteFile(path, []byte("host: 127.0.0.1"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for want, flags := range map[string][]string{
		"edge: -c: only the last one counts": {"-c", b},
		"configuration of edge is valid":     {"-c", a},
	} {
		var out bytes.Buffer
		code := Run(Program{Server: node.Program{Program: config.Edge}}, append([]string{"-t", "-c", a}, flags...), &out, &out)
		if code != node.ExitOK || !strings.HasPrefix(out.String(), want) {
			t.Errorf("%q: exit code %d\n%s", flags, code, &out)
		}
	}
	for flags, want := range map[*config.TLS]int{{}: 1, {Verify: true}: 0} {
		cfg := &config.Config{TLS: &config.TLS{Verify: true}}
		warnOfReplacedTLS(cfg, flags)
		if len(cfg.Warnings) != want {
			t.Errorf("--tlsverify=%t: %v", flags.Verify, cfg.Warnings)
		}
	}
}
