//go:build !windows

package node

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petiole/internal/config"
	"petiole/internal/nats/broker"
)

func writeTemp(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func loadHubText(t *testing.T, text string) *config.Config {
	t.Helper()
	cfg, err := config.Load(writeTemp(t, text), config.Hub)
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestOpenPorts(t *testing.T) {
	cert, key, _ := keyPair(t)
	pair := fmt.Sprintf("cert_file: %q, key_file: %q", cert, key)
	fill := strings.NewReplacer(
		"USERS", "authorization { users: [{ user: u, password: p }] }",
		"GUEST", "no_auth_user: u, authorization { users: [{ user: u, password: p, ",
		"WS", "websocket { port: 2, no_tls: true }",
		"LOCAL", `listen: "127.0.0.1:3"`,
		"VERIFY", fmt.Sprintf("tls { %s, ca_file: %q, verify: true }", pair, cert),
		"TLS", "tls { "+pair+" }",
		"ALL", fmt.Sprintf("acl_file: %q", writeTemp(t, "topic readwrite #")),
		"SOME", fmt.Sprintf("acl_file: %q", writeTemp(t, "topic readwrite a/#")),
	)
	for text, want := range map[string]string{ // the open ports
		"WS, mqtt { port: 3 }":        "231",
		"host: 127.0.0.1":             "",
		"USERS, WS, mqtt { port: 3 }": "",
		"VERIFY":                      "",
		"VERIFY, allow_non_tls: true": "1",

		"accounts { $SYS { users: [{ user: u, password: p }] } }":       "1",
		"mqtt { port: 3 }, GUEST }] }":                                  "31",
		"mqtt { port: 3 }, GUEST allowed_connection_types: [MQTT] }] }": "3",
		"mqtt { port: 3 }, GUEST permissions { publish: a } }] }":       "",
		`WS, GUEST permissions { publish: ">", subscribe: ">" } }] }`:   "21",
		"USERS, WS, mqtt { LOCAL, allow_anonymous: true }":              "2",
		"USERS, WS, mqtt { LOCAL, no_auth_user: u }":                    "2",
		"USERS, mqtt { LOCAL, TLS, plain_listen: 4, no_auth_user: u }":  "4",
		"USERS, mqtt { port: 3, VERIFY, plain_listen: 4 }":              "",
		"USERS, mqtt { port: 3, allow_anonymous: true, ALL }":           "3",
		"USERS, mqtt { port: 3, allow_anonymous: true, SOME }":          "",
	} {
		got := ""
		for _, w := range ListenerWarnings(loadHubText(t, "port: 1, "+fill.Replace(text))) {
			got += strings.TrimPrefix(w, "anyone who reaches port ")[:1]
		}
		if got != want {
			t.Errorf("%s: the open ports are %q, want %q", text, got, want)
		}
	}
}

func TestWebSocketPortGuardsBothProtocols(t *testing.T) {
	fill := strings.NewReplacer(
		"WS", "websocket { host: 0.0.0.0, port: 2, no_tls: true",
		"LOGIN", "mqtt { port: 3, authorization { user: valve, password: p } }",
		"ACL", fmt.Sprintf("acl_file: %q", writeTemp(t, "topic read a/#")),
		"PASSWORDS", fmt.Sprintf("password_file: %q", writeTemp(t, "# no devices yet")),
		"SYSTEM", "accounts { $SYS { users: [{ user: s, password: p }] } }",
		"USER", "authorization { users: [{ user: u, password: p",
	)
	for _, c := range []struct{ text, guarded string }{
		{"WS }, mqtt { port: 3 }", ""},
		{"WS }, LOGIN", broker.ConnWebSocket},
		{"WS, authorization { token: t } }, LOGIN", ""},
		{"WS, host: 127.0.0.1 }, LOGIN", ""},
		{"WS }, mqtt { port: 3, ACL }", broker.ConnWebSocket},
		{"WS, authorization { token: t } }, mqtt { port: 3, ACL }", ""},
		{"WS }, mqtt { port: 3, PASSWORDS }, SYSTEM", broker.ConnWebSocket},
		{"WS }, mqtt { port: 3, PASSWORDS }, SYSTEM, USER }] }", ""},
		{"WS, no_auth_user: u }, mqtt { port: 3 }, USER }] }", ""},
		{"WS, no_auth_user: u }, mqtt { port: 3, ACL }, USER }] }", broker.ConnWebSocket},
		{"WS, no_auth_user: u }, mqtt { port: 3, ACL }, USER, permissions { publish: a } }] }", ""},
		{"WS }, mqtt { port: 3, allow_anonymous: true }, USER }] }", ""},
		{"WS }, mqtt { port: 3, host: 127.0.0.1, allow_anonymous: true }, USER }] }", broker.ConnMQTTWS},
		{"WS }, mqtt { port: 3, host: 127.0.0.1, allow_anonymous: true, ACL }, USER }] }", ""},
	} {
		t.Run(c.text, func(t *testing.T) {
			o := brokerOptions(loadHubText(t, fill.Replace(c.text)))
			logins, err := broker.Logins(&o)
			open, err2 := broker.Strangers(&o)
			if err := errors.Join(err, err2); err != nil {
				t.Fatal(err)
			}
			for _, port := range []string{broker.ConnWebSocket, broker.ConnMQTTWS} {
				_, isOpen := open[port]
				if guarded := strings.Contains(fmt.Sprint(logins[port]), "is guarded"); guarded != (port == c.guarded) || guarded && isOpen {
					t.Errorf("%s admits %q, and is open: %v", port, logins[port], isOpen)
				}
			}
		})
	}
}

func TestGuardsWithoutEffect(t *testing.T) {
	cert, key, _ := keyPair(t)
	cfg := loadHubText(t, fmt.Sprintf("edges { tls { cert_file: %q, key_file: %q, ca_file: %[1]q, verify: true, timeout: 2 } }", cert, key))
	if len(cfg.Warnings) != 3 {
		t.Errorf("warnings: %v", cfg.Warnings)
	}
	for text, serious := range map[string]bool{"": true, "# no devices yet": false} {
		cfg = loadHubText(t, fmt.Sprintf("mqtt { port: 1, password_file: %q }", writeTemp(t, text)))
		if len(cfg.Warnings) != 1 || cfg.Warnings[0].Serious != serious {
			t.Errorf("password file %q: %v", text, cfg.Warnings)
		}
	}
}

func TestFailedRenewal(t *testing.T) {
	cert, key, _ := keyPair(t)
	cfg := loadHubText(t, fmt.Sprintf("tls { cert_file: %q, key_file: %q }", cert, key))
	wantTrouble(t, renewalProblems(cfg), "")
	newCert, newKey, _ := keyPair(t)
	for _, step := range [][3]string{{newCert, cert, "not a matching certificate"}, {newKey, key, ""}} {
		if err := os.Rename(step[0], step[1]); err != nil {
			t.Fatal(err)
		}
		wantTrouble(t, renewalProblems(cfg), step[2])
	}
}

func TestMonitoringWithoutALogin(t *testing.T) {
	n, _, _ := startNode(t, `listen: "127.0.0.1:-1", http: -1, http_login: never`)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, n.httpURL()+"/connz", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Host = "dashboard.example"
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if got := resp.Header.Get("Access-Control-Allow-Origin"); resp.StatusCode != http.StatusOK || got != "*" {
		t.Errorf("status %d, origins %q", resp.StatusCode, got)
	}
}

// A foreign page in the operator's browser counts as local, so it must not get the answer.
func TestMonitoringKeepsForeignPagesOut(t *testing.T) {
	n, _, _ := startNode(t, `listen: "127.0.0.1:-1", http: -1, authorization { user: u, password: p }`)
	get := func(path, host, user string, want int) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, n.httpURL()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host = host
		if user != "" {
			req.SetBasicAuth(user, "p")
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if origins := resp.Header.Get("Access-Control-Allow-Origin"); resp.StatusCode != want || origins != "" {
			t.Errorf("%s%s: status %d, origins %q, want %d and none", host, path, resp.StatusCode, origins, want)
		}
	}
	for _, path := range []string{"/varz", "/connz", "/subscriptionsz", "/jsz", "/accountz", "/leafz", "/fleet.json"} {
		get(path, "localhost:8222", "", http.StatusOK)
		get(path, "news.example:8222", "", http.StatusUnauthorized)
		get(path, "proxy.example", "u", http.StatusOK)
	}
	get("/metrics", "hub.example:8222", "", http.StatusOK)
	get("/metrics", "hub.example:8222", "u", http.StatusOK)
	get("/healthz", "proxy.example", "", http.StatusOK)
}
