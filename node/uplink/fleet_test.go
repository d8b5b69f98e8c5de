//go:build !windows

package uplink

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

// fetch returns the status code and the body of the response to a GET request.
func fetch(t *testing.T, url string, change func(*http.Request)) (int, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	change(r)
	resp, err := http.DefaultClient.Do(r)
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

// No HTTP endpoint reveals an edge's exports to a client that has not logged in as the web page
// requires.
func TestFleetDataNeedsLogin(t *testing.T) {
	hub, err := net.ListenPacket("udp", "127.0.0.1:0") // a stand-in for the hub that never answers
	if err != nil {
		t.Fatal(err)
	}
	defer hub.Close()
	const (
		user   = "authorization { user: ada, password: p }\n"
		always = "http_login: always\n"
	)
	basic := func(password string) func(*http.Request) {
		return func(r *http.Request) { r.SetBasicAuth("ada", password) }
	}
	header := func(name, value string) func(*http.Request) {
		return func(r *http.Request) { r.Header.Set(name, value) }
	}
	direct, proxied := func(*http.Request) {}, header("Via", "1.1 proxy")
	full := map[string]int{"/metrics": 200, "/healthz/exports": 503, "/healthz/exports?edge=till-7": 503}
	public := map[string]int{"/metrics": 200, "/healthz/exports": 503, "/healthz/exports?edge=till-7": 401, "/healthz/exports?edge=none": 401, "/fleet.json": 401, "/healthz": 200}
	for name, tc := range map[string]struct {
		conf  string
		as    func(*http.Request)
		codes map[string]int
		named bool
	}{
		"local":    {user, direct, full, true},
		"proxied":  {user, proxied, public, false},
		"always":   {user + always, direct, public, false},
		"never":    {user + "http_login: never\n", proxied, full, true},
		"password": {user + always, basic("p"), full, true},
		"token":    {"authorization { token: t }\n" + always, header("Authorization", "Bearer t"), full, true},
		"wrong":    {user + always, basic("q"), map[string]int{"/metrics": 403}, false},
	} {
		t.Run(name, func(t *testing.T) {
			n := startNode(t, Edge(), head+tc.conf+fmt.Sprintf(`server_name: till-7, http: "127.0.0.1:-1", jetstream { store_dir: %q }
hub { urls: "quic://%s" }, exports: [{ subjects: "pos.>", to: SALES }]`, t.TempDir(), hub.LocalAddr()))
			for path, want := range tc.codes {
				code, body := fetch(t, n.Status().HTTPURL+path, tc.as)
				if named := strings.Contains(body, "till-7"); code != want || named != tc.named {
					t.Errorf("%s: status %d, names the edge: %v; want %d, %v", path, code, named, want, tc.named)
				}
			}
		})
	}
}
