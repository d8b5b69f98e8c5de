//go:build !windows

package node

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"

	"petiole/internal/config"
)

// fetch returns the status code and the body of the response to a GET request.
func fetch(t *testing.T, c *http.Client, url string, changes ...func(*http.Request)) (int, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, change := range changes {
		change(r)
	}
	resp, err := c.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

// HTTPS monitoring needs neither a system account nor a client certificate. A reload can change the
// server's certificate, but not the port.
func TestHTTP(t *testing.T) {
	cert, key, roots := keyPair(t)
	conf := func(cert, key string) string {
		return head + fmt.Sprintf("https: \"127.0.0.1:-1\"\nhttp_base_path: shop\nports_file_dir: %q\njetstream { store_dir: %q }\ntls { cert_file: %q, key_file: %q, ca_file: %q, verify: true }\n",
			t.TempDir(), t.TempDir(), cert, key, cert)
	}
	first := conf(cert, key)
	n, load, _ := startNode(t, first)
	client := func() *http.Client {
		return &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "bob"}, DisableKeepAlives: true}}
	}
	url := n.Status().HTTPURL
	if !strings.HasPrefix(url, "https://127.0.0.1:") || !strings.HasSuffix(url, "/shop") {
		t.Fatalf("it is at %s", url)
	}
	code, body := fetch(t, client(), url+"/varz")
	var varz struct {
		ID       string         `json:"server_id"`
		BasePath string         `json:"http_base_path"`
		Port     int            `json:"https_port"`
		Requests map[string]int `json:"http_req_stats"`
		Verify   bool           `json:"tls_verify"`
	}
	if err := json.Unmarshal([]byte(body), &varz); err != nil || code != http.StatusOK || varz.ID != n.Broker.ID() || varz.BasePath != "/shop" || varz.Port != -1 ||
		varz.Requests["/varz"] != 1 || !varz.Verify {
		t.Errorf("%d %s", code, body)
	}
	for path, want := range map[string]string{"/healthz": `{"status":"ok"}`, "": "<html", "/fleet.json": `"page"`, "/accountz": `"$G"`} {
		if code, body := fetch(t, client(), url+path); code != http.StatusOK || !strings.Contains(body, want) {
			t.Errorf("%s: %d %.300s", path, code, body)
		}
	}
	if code, _ := fetch(t, client(), strings.TrimSuffix(url, "/shop")+"/varz"); code != http.StatusNotFound {
		t.Errorf("outside the base path: %d", code)
	}

	next, err := load(strings.Replace(first, "https:", "http:", 1))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.Reload(next); err == nil || !strings.Contains(err.Error(), "http") {
		t.Errorf("another port: %v", err)
	}
	cert, key, roots = keyPair(t)
	if next, err = load(strings.Replace(first, first[strings.Index(first, "tls {"):], fmt.Sprintf("tls { cert_file: %q, key_file: %q }\n", cert, key), 1)); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Reload(next); err != nil {
		t.Fatal(err)
	}
	if code, body := fetch(t, client(), url+"/healthz"); code != http.StatusOK {
		t.Errorf("with another certificate: %d %s", code, body)
	}
}

// If the HTTP port is in use, the start fails before the store is opened.
func TestHTTPPortTaken(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	cfg := config.Default()
	cfg.Host, cfg.Port, cfg.HTTP.Port = "127.0.0.1", -1, ln.Addr().(*net.TCPAddr).Port
	_, err = Start(Program{}, cfg, slog.New(slog.DiscardHandler))
	if ExitCode(err) != ExitUnavailable || !strings.Contains(err.Error(), "with -m") {
		t.Errorf("%v", err)
	}
}
