package resolver

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"petiole/internal/base/network"
)

func TestURLAsksForOneAccount(t *testing.T) {
	key, other, wrong, slow, broken := newKey(t), newKey(t), newKey(t), newKey(t), newKey(t)
	jwt := token(Token{Subject: key})
	elsewhere := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a server was asked that is not configured") }))
	defer elsewhere.Close()
	hang := make(chan struct{})
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch name := strings.TrimPrefix(r.URL.Path, "/accounts/"); {
		case name == key:
			_, _ = w.Write([]byte(jwt + "\n"))
		case name == other:
			http.Redirect(w, r, elsewhere.URL+"/"+other, http.StatusFound)
		case name == wrong:
			_, _ = w.Write([]byte(jwt))
		case name == slow:
			<-hang
		case name == broken:
			w.WriteHeader(http.StatusInternalServerError)
		default:
			http.NotFound(w, r)
		}
	}))
	defer srv.Close()
	defer close(hang)
	u, err := NewURL(network.System, srv.URL+"/accounts", time.Minute, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()
	if got, err := u.Fetch(t.Context(), key); got != jwt || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
	if _, err := u.Fetch(t.Context(), newKey(t)); !errors.Is(err, ErrUnknown) {
		t.Errorf("an unknown account: %v", err)
	}
	if _, err := u.Fetch(t.Context(), wrong); !errors.Is(err, ErrDamaged) {
		t.Errorf("the JWT of another account: %v", err)
	}
	for _, name := range []string{other, broken, "../other?x=1", key + "?x=1", ""} {
		if _, err := u.Fetch(t.Context(), name); err == nil || errors.Is(err, ErrUnknown) {
			t.Errorf("%s: %v", name, err)
		}
	}
	hasty, err := NewURL(network.System, srv.URL+"/accounts", 20*time.Millisecond, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer hasty.Close()
	if _, err := hasty.Fetch(t.Context(), slow); err == nil || errors.Is(err, ErrUnknown) {
		t.Errorf("a server that hangs: %v", err)
	}
	for _, bad := range []string{"", "nats://host", "http://", "://"} {
		if _, err := NewURL(network.System, bad, 0, nil); err == nil {
			t.Errorf("taken: %q", bad)
		}
	}
}

func TestMemoryKeepsJWTs(t *testing.T) {
	key := newKey(t)
	m := NewMemory(map[string]string{key: token(Token{Subject: key})})
	newer := token(Token{Subject: key, Issued: 1})
	if changed, err := m.Save(newer); !changed || err != nil {
		t.Fatal(changed, err)
	}
	if got, err := m.Fetch(t.Context(), key); got != newer || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
	if _, err := m.Fetch(t.Context(), newKey(t)); !errors.Is(err, ErrUnknown) {
		t.Error(err)
	}
}
