package main

import (
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petiole/cmd/internal/cli"
	"petiole/node"
)

// Each mistake with --hub gets its remedy, and none shows the password or sends it elsewhere.
func TestRemoteMistakes(t *testing.T) {
	mux := http.NewServeMux()
	mux.Handle("/moved/", http.RedirectHandler("/elsewhere", http.StatusTemporaryRedirect))
	mux.HandleFunc("/elsewhere", func(http.ResponseWriter, *http.Request) { t.Error("the redirect was followed") })
	mux.HandleFunc("/hub/v1/command/edge-history", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"events":[{"by":{"user":"a\u001b[2J"},"command":"set"}]}`)
	})
	mux.HandleFunc("/proxy/", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusGatewayTimeout) })
	server := httptest.NewUnstartedServer(mux)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		url, ca, says string
		exit          int
	}{
		{"ben:sesame@HOST/hub/", ca, "[2J  set", node.ExitOK},
		{"https://ben:sesame@HOST/hub", "", "--hub-ca FILE", node.ExitUnavailable},
		{"https://ben:sesame@HOST/moved", ca, "follows no redirect", node.ExitUnavailable},
		{"https://ben:sesame@HOST/proxy", ca, "may have run", node.ExitUnavailable},
		{"https://ben:sesame@HOST", ca, "http_base_path", node.ExitUnavailable},
		{"https://ben:sesame%@HOST", ca, "accepted", node.ExitUsage},
		{"https://ben:a@HOST/sesame@HOST", ca, "accepted", node.ExitUsage},
		{"nats://ben:sesame@HOST", ca, "accepted", node.ExitUsage},
		{"https://HOST", ca, "USER@", node.ExitUsage},
		{"", ca, "accepted", node.ExitUsage},
	} {
		var out strings.Builder
		url := strings.ReplaceAll(c.url, "HOST", server.Listener.Addr().String())
		exit := cli.Run(program(), []string{"edges", "history", "--hub", url, "--hub-ca", c.ca}, &out, &out)
		if text := out.String(); exit != c.exit || !strings.Contains(text, c.says) || strings.Contains(text, "sesame") || strings.Contains(text, "\x1b") {
			t.Errorf("%s: exit code %d, %q", c.url, exit, text)
		}
	}
	if _, err := parseHub("http://ben@hub.example"); err == nil {
		t.Error("plain HTTP to another machine is accepted")
	}
}
