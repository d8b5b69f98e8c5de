package page_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"petiole/node/ops/admin"
	"petiole/node/ops/page"
)

// staff is a gate that gives its users roles.
type staff struct {
	gate
	roles map[string]admin.Role
}

func (s *staff) Admit(ctx context.Context, c *page.Credentials) (*page.Visitor, error) {
	v, err := s.gate.Admit(ctx, c)
	if err == nil {
		v.Role = func() admin.Role { return s.roles[c.User] }
	}
	return v, err
}

// commanded returns a public page whose commands answer with "ran" and their caller.
func commanded(roles map[string]admin.Role) http.Handler {
	return page.New(page.Options{Login: &staff{roles: roles}, Public: true, Commands: &page.Commands{
		On:    func() bool { return len(roles) > 0 },
		Roles: map[string]admin.Role{admin.LogsCommand: admin.Viewer, admin.FleetDiffCommand: admin.Viewer, "read": admin.Viewer, "change": admin.Admin},
		Run: func(ctx context.Context, _ string, _ []byte) (any, error) {
			by := admin.CallerOf(ctx)
			return "ran " + by.User + by.Sudo, nil
		},
	}})
}

func TestCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := commanded(map[string]admin.Role{"ada": admin.Admin, "ben": admin.Viewer})
		session := in(t, h)
		for _, c := range []struct {
			what, user, command string
			plainFrom           string // the peer's address; empty: HTTPS
			header              string
			size, want          int
		}{
			{"an admin changes", "ada", "change", "", "Petiole-Sudo-User: eve", 1 << 20, 200},
			{"a viewer reads", "ben", "read", "", "", 0, 200},
			{"a viewer changes", "ben", "change", "", "", 0, 403},
			{"a viewer uploads", "ben", "read", "", "", 1 << 20, 400},
			{"a viewer compares a large fleet file", "ben", admin.FleetDiffCommand, "", "", 4 << 20, 200},
			{"another user of the page", "cy", "read", "", "", 0, 403},
			{"an unclassified command", "ada", "reload", "", "", 0, 403},
			{"an unclassified command without a role", "cy", "reload", "", "", 0, 403},
			{"only a cookie", "ada", "read", "127.0.0.1", "Authorization: ", 0, 401},
			{"a wrong password", "ada", "read", "", "Authorization: Basic YWRhOg==", 0, 403},
			{"a foreign site", "ada", "change", "", "Origin: https://example.com", 0, 403},
			{"a browser at the page", "ada", "change", "", "Origin: https://localhost:8222", 0, 403},
			{"a form", "ada", "change", "", "Content-Type: text/plain", 0, 403},
			{"loopback", "ada", "change", "127.0.0.1", "", 0, 200},
			{"plain text", "ada", "change", "192.0.2.1", "", 0, 403},
			{"a claim of TLS", "ada", "change", "192.0.2.1", "X-Forwarded-Proto: https", 0, 403},
			{"a local proxy with TLS", "ada", "change", "[::1]", "X-Forwarded-Proto: https", 0, 200},
			{"a local proxy without", "ada", "change", "[::1]", "X-Forwarded-For: 192.0.2.1", 0, 403},
		} {
			w := ask(h, "POST", admin.CommandPath+c.command, strings.Repeat(" ", c.size), func(r *http.Request) {
				session(r)
				r.Host, r.TLS = "localhost:8222", &tls.ConnectionState{}
				r.SetBasicAuth(c.user, "right")
				r.Header.Set("Content-Type", "application/json")
				if name, value, ok := strings.Cut(c.header, ": "); ok {
					r.Header.Set(name, value)
				}
				if c.plainFrom != "" {
					r.RemoteAddr, r.TLS = c.plainFrom+":1", nil
				}
			})
			ran := strings.Contains(w.Body.String(), `"ran `+c.user+`"`)
			if w.Code != c.want || ran != (c.want == 200) || w.Header().Get("WWW-Authenticate") != "" {
				t.Errorf("%s: %d %s, want %d", c.what, w.Code, w.Body, c.want)
			}
		}
	})
}

// Even a public page shows warnings only to admins and viewers, and only while they have that role.
func TestWarningsNeedARole(t *testing.T) {
	roles := map[string]admin.Role{"ada": admin.Viewer, "ben": admin.Viewer}
	h := commanded(roles)
	session := in(t, h)
	secure := func(r *http.Request) { r.TLS = &tls.ConnectionState{} }
	read := func(want int, changes ...func(*http.Request)) {
		t.Helper()
		w := ask(h, "GET", "/warnings.json?edge=a", "", func(r *http.Request) {
			for _, change := range changes {
				change(r)
			}
		})
		if w.Code != want {
			t.Errorf("%d %s, want %d", w.Code, w.Body, want)
		}
	}
	read(http.StatusForbidden, secure)
	read(http.StatusForbidden, session)
	read(http.StatusOK, session, secure)
	read(http.StatusOK, secure, func(r *http.Request) { r.SetBasicAuth("ben", "right") })
	read(http.StatusForbidden, secure, func(r *http.Request) { r.SetBasicAuth("cy", "right") })
	delete(roles, "ada")
	read(http.StatusForbidden, session, secure)
}

// A viewer gets no further guesses at an admin's password by logging in.
func TestLoginClearsNoGuesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := guarded(&gate{}, false)
		for range 8 {
			in(t, h)
			ask(h, "POST", "/login", "{}", nil)
		}
		if w := ask(h, "POST", "/login", "{}", nil); w.Code != http.StatusTooManyRequests {
			t.Errorf("the ninth guess gets %d", w.Code)
		}
	})
}

func TestGuessesBehindAProxy(t *testing.T) {
	for _, c := range []struct {
		peer           string
		guessers, want int
	}{{"127.0.0.1", 1, http.StatusOK}, {"127.0.0.1", 200, http.StatusTooManyRequests}, {"192.0.2.1", 1, http.StatusTooManyRequests}} {
		synctest.Test(t, func(t *testing.T) {
			h := guarded(&gate{}, false)
			try := func(client int, password string) int {
				return ask(h, "GET", "/fleet.json", "", func(r *http.Request) {
					r.RemoteAddr = c.peer + ":1"
					r.Header.Set("X-Forwarded-For", fmt.Sprint("192.0.2.9, 198.51.100.", client))
					r.SetBasicAuth("ada", password)
				}).Code
			}
			for i := range 200 {
				try(i%c.guessers, "stale")
			}
			if got := try(250, "right"); got != c.want {
				t.Errorf("%+v: %d", c, got)
			}
		})
	}
}
