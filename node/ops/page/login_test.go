package page_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/fleet"
	"petiole/node/ops/page"
)

// gate is a fake login. It admits the password "right", unless its field closed is true.
type gate struct{ closed bool }

func (*gate) Ways() page.Ways { return page.Ways{Password: true} }

func (*gate) Lists(string) bool { return false }

func (g *gate) Admit(_ context.Context, c *page.Credentials) (*page.Visitor, error) {
	switch c.Password {
	case "slow":
		time.Sleep(100 * time.Millisecond) // simulates bcrypt
		return &page.Visitor{}, nil
	case "right":
		return &page.Visitor{Name: c.User, Recheck: func(context.Context) bool { return !g.closed }}, nil
	case "lesser":
		return nil, page.RefusalError("That does not suffice.")
	}
	return nil, errors.New("for the log")
}

func guarded(g *gate, local bool) http.Handler {
	return page.New(page.Options{Login: g, Local: local, Report: func() (fleet.Report, bool) { return fleet.Report{}, true }})
}

const right = `{"user":"ada","password":"right"}`

// in performs a login, and returns a function that adds the session cookie to a request.
func in(t *testing.T, h http.Handler) func(*http.Request) {
	t.Helper()
	w := ask(h, "POST", "/login", right, nil)
	all := w.Result().Cookies()
	if w.Code != http.StatusOK || len(all) != 1 {
		t.Fatalf("%d, %v: %s", w.Code, all, w.Body)
	}
	if c := all[0]; !c.HttpOnly || c.SameSite != http.SameSiteLaxMode || c.Name != "petiole-8222" {
		t.Errorf("cookie %v", c)
	}
	return func(r *http.Request) { r.AddCookie(all[0]) }
}

func TestLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gate{}
		h := guarded(g, false)
		data := func(as func(*http.Request), want int) {
			t.Helper()
			if w := ask(h, "GET", "/fleet.json", "", as); w.Code != want {
				t.Errorf("%d, want %d: %s", w.Code, want, w.Body)
			}
		}
		data(nil, http.StatusUnauthorized)
		data(func(r *http.Request) { r.AddCookie(&http.Cookie{Name: "petiole-8222", Value: "guessed"}) }, http.StatusUnauthorized)
		ada, other := in(t, h), in(t, h)
		data(ada, http.StatusOK)
		ask(h, "POST", "/logout", "", other)
		data(other, http.StatusUnauthorized)

		for range 3 { // regular requests keep the session alive
			time.Sleep(20 * time.Hour)
			data(ada, http.StatusOK)
		}
		time.Sleep(25 * time.Hour)
		data(ada, http.StatusUnauthorized)

		ada = in(t, h)
		g.closed = true // as if a reload had removed the user
		time.Sleep(2 * time.Minute)
		data(ada, http.StatusUnauthorized)
		g.closed = false
		data(ada, http.StatusUnauthorized)
	})
}

// A user is given the reason for a refusal only if the credentials were valid. An address with too
// many failed login attempts must wait, while other addresses need not.
func TestRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := guarded(&gate{}, false)
		from := func(ip string) func(*http.Request) { return func(r *http.Request) { r.RemoteAddr = ip + ":1" } }
		try := func(body, ip string, want int, says string) {
			t.Helper()
			began := time.Now()
			w := ask(h, "POST", "/login", body, from(ip))
			if w.Code != want || !strings.Contains(w.Body.String(), says) {
				t.Errorf("%s: %d %s, want %d %s", body, w.Code, w.Body, want, says)
			}
			if took := time.Since(began); want == http.StatusForbidden && took != 500*time.Millisecond {
				t.Errorf("refused after %v", took)
			}
		}
		try("{", "10.0.0.1", http.StatusBadRequest, "JSON")
		try(`{"user":"`+strings.Repeat("a", 1<<17)+`"}`, "10.0.0.1", http.StatusBadRequest, "too large")
		try(`{"user":"ada","password":"lesser"}`, "10.0.0.1", http.StatusForbidden, "does not suffice")
		try(`{"user":"ada","signature":"x","nonce":"mine"}`, "10.0.0.1", http.StatusForbidden, "took too long")
		for range 6 {
			try(`{"user":"ada","password":"wrong"}`, "10.0.0.1", http.StatusForbidden, "not right")
		}
		try(right, "10.0.0.1", http.StatusTooManyRequests, "Try again in 7 s")
		try(right, "10.0.0.2", http.StatusOK, "ada")
		time.Sleep(7 * time.Second)
		try(right, "10.0.0.1", http.StatusOK, "ada")

		for range 8 { // all addresses of an IPv6 /64 share one limit
			try("{}", "2001:db8::1", http.StatusForbidden, "")
		}
		try(right, "2001:db8::2", http.StatusTooManyRequests, "")
	})
}

// Metrics scrapes with the right password neither use up nor reset the allowed login attempts of
// their source address. That matters behind a proxy, where all requests come from one address.
func TestScrapesAreNoGuesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := page.New(page.Options{Login: &gate{}}).Guard(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), nil)
		together := func(n int, password string, code, want int) {
			t.Helper()
			var wg sync.WaitGroup
			var got atomic.Int64
			for range n {
				wg.Go(func() {
					if ask(h, "GET", "/metrics", "", func(r *http.Request) { r.SetBasicAuth("ada", password) }).Code == code {
						got.Add(1)
					}
				})
			}
			wg.Wait()
			if int(got.Load()) != want {
				t.Errorf("%d of %d requests with password %q got %d, want %d", got.Load(), n, password, code, want)
			}
		}
		together(20, "slow", http.StatusOK, 20)
		together(5, "wrong", http.StatusForbidden, 5)
		together(1, "right", http.StatusOK, 1)
		together(20, "wrong", http.StatusForbidden, 3)
	})
}

// Another site can neither log a user in, nor read the data by DNS rebinding.
func TestForeignPages(t *testing.T) {
	h := guarded(&gate{}, true)
	for host, want := range map[string]int{
		"localhost:8222": http.StatusOK, "127.0.0.1": http.StatusOK, "[::1]:8222": http.StatusOK,
		"rebound.example:8222": http.StatusUnauthorized, "localhost.example": http.StatusUnauthorized, "10.0.0.1": http.StatusUnauthorized,
	} {
		if w := ask(h, "GET", "/fleet.json", "", func(r *http.Request) { r.Host = host }); w.Code != want {
			t.Errorf("%s: %d, want %d", host, w.Code, want)
		}
	}
	for _, header := range []string{"X-Forwarded-For", "Forwarded", "Via"} { // a proxy forwards requests of remote clients
		if w := ask(h, "GET", "/fleet.json", "", func(r *http.Request) { r.Header.Set(header, "10.0.0.1") }); w.Code != http.StatusUnauthorized {
			t.Errorf("with %s: %d", header, w.Code)
		}
	}
	if w := ask(h, "GET", "/fleet.json", "", func(r *http.Request) { r.ProtoMinor = 0 }); w.Code != http.StatusUnauthorized {
		t.Errorf("over HTTP/1.0: %d", w.Code)
	}
	if w := ask(h, "POST", "/login", right, func(r *http.Request) { r.Header.Set("Origin", "http://other.example") }); w.Code != http.StatusForbidden {
		t.Errorf("a login by another site: %d", w.Code)
	}
}

// A nonce is valid for a limited time, and only at the server that issued it.
func TestNonce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := guarded(&gate{}, false)
		nonce := func(h http.Handler) string {
			var ways struct {
				Password bool
				Nonce    string
			}
			if w := ask(h, "GET", "/login", "", nil); json.Unmarshal(w.Body.Bytes(), &ways) != nil || !ways.Password {
				t.Fatalf("%s", w.Body)
			}
			return ways.Nonce
		}
		try := func(nonce string, want int) {
			t.Helper()
			if w := ask(h, "POST", "/login", `{"password":"right","signature":"x","nonce":"`+nonce+`"}`, nil); w.Code != want {
				t.Errorf("%d, want %d", w.Code, want)
			}
		}
		n := nonce(h)
		try(n, http.StatusOK)
		try(nonce(guarded(&gate{}, false)), http.StatusForbidden)
		time.Sleep(2 * time.Minute)
		try(n, http.StatusForbidden)
	})
}

func TestReloadEndsSessions(t *testing.T) {
	g, reloads := &gate{}, uint64(0)
	h := page.New(page.Options{Login: g, Reloads: func() uint64 { return reloads }, Report: func() (fleet.Report, bool) { return fleet.Report{}, true }})
	ada := in(t, h)
	for _, want := range []int{http.StatusOK, http.StatusUnauthorized} {
		reloads++
		if w := ask(h, "GET", "/fleet.json", "", ada); w.Code != want {
			t.Errorf("%d, want %d", w.Code, want)
		}
		g.closed = true
	}
}
