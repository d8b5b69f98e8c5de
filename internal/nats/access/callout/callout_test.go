package callout

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/optest"
)

// service answers requests, and makes the mistakes that a test configures.
type service struct {
	key nkeys.KeyPair // the key pair of the issuer account
	box nkeys.KeyPair // the service's encryption key pair; nil means no encryption

	user   func(*jwt.UserClaims)
	answer func(*jwt.AuthorizationResponseClaims)
	signs  nkeys.KeyPair // signs the response; if nil, the issuer's key pair signs
	names  nkeys.KeyPair // signs the user JWT; if nil, the issuer's key pair signs
}

func (s service) respond(t testing.TB, r *Request) []byte {
	t.Helper()
	user := jwt.NewUserClaims(r.user)
	user.Audience = "APP"
	if s.user != nil {
		s.user(user)
	}
	said := jwt.NewAuthorizationResponseClaims(r.user)
	said.Audience = r.server.id.ID
	var err error
	if said.Jwt, err = user.Encode(either(s.names, s.key)); err != nil {
		t.Fatal(err)
	}
	if s.answer != nil {
		s.answer(said)
	}
	text, err := said.Encode(either(s.signs, s.key))
	if err != nil {
		t.Fatal(err)
	}
	if s.box == nil {
		return []byte(text)
	}
	to, err := r.server.box.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	sealed, err := s.box.Seal([]byte(text), to)
	if err != nil {
		t.Fatal(err)
	}
	return sealed
}

func either(a, b nkeys.KeyPair) nkeys.KeyPair {
	if a != nil {
		return a
	}
	return b
}

func newServer(t testing.TB) *Server {
	t.Helper()
	key, _ := optest.Pair(t, nkeys.PrefixByteServer)
	s, err := NewServer(jwt.ServerID{Name: "shop", Host: "0.0.0.0", Version: "2.15.2"}, key)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func ask(t testing.TB, s *Server, to Service) *Request {
	t.Helper()
	r, err := s.Ask(to, Login{Connect: jwt.ConnectOptions{Username: "till", Password: "7"}}, time.Now().Add(2*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestRequest(t *testing.T) {
	_, issuer := optest.Pair(t, nkeys.PrefixByteAccount)
	box, xkey := optest.Pair(t, nkeys.PrefixByteCurve)
	login := Login{
		Client:  jwt.ClientInformation{Host: "127.0.0.1", ID: 7, User: "till", Kind: "Client", Type: "nats"},
		Connect: jwt.ConnectOptions{Username: "till", Password: "7", Name: "till 3", Lang: "go", Protocol: 1},
		TLS:     &jwt.ClientTLS{Version: "1.3"},
	}
	until := time.Now().Add(time.Hour)
	for _, sealed := range []bool{false, true} {
		s := newServer(t)
		to := Service{Issuer: issuer}
		if sealed {
			to.XKey = xkey
		}
		r, err := s.Ask(to, login, until)
		if err != nil {
			t.Fatal(err)
		}
		text := r.Data
		if sealed {
			from, _ := s.box.PublicKey()
			if want := "NATS/1.0\r\nNats-Server-Xkey: " + from + "\r\n\r\n"; string(r.Header) != want {
				t.Errorf("header %q, want %q", r.Header, want)
			}
			if text, err = box.Open(text, from); err != nil {
				t.Fatalf("the service can not open the request: %v", err)
			}
		}
		got, err := jwt.DecodeAuthorizationRequestClaims(string(text))
		if err != nil {
			t.Fatal(err)
		}
		if err := valid(got); err != nil {
			t.Error(err)
		}
		if got.Subject != issuer || got.Audience != audience || got.Issuer != got.Server.ID || got.Expires != until.Unix() {
			t.Errorf("claims %+v", got.ClaimsData)
		}
		if got.Server.Name != "shop" || (got.Server.XKey != "") != sealed {
			t.Errorf("server %+v", got.Server)
		}
		if !reflect.DeepEqual(got.ClientInformation, login.Client) || !reflect.DeepEqual(got.ConnectOptions, login.Connect) || !reflect.DeepEqual(got.TLS, login.TLS) {
			t.Errorf("the request says %+v, want %+v", got.AuthorizationRequest, login)
		}
	}
}

func TestBadXKeyIsNoPanic(t *testing.T) {
	_, issuer := optest.Pair(t, nkeys.PrefixByteAccount)
	if _, err := newServer(t).Ask(Service{Issuer: issuer, XKey: strings.Repeat("X", 200)}, Login{}, time.Now()); err == nil {
		t.Error("a request is encrypted for what is no key")
	}
}

func TestAnswer(t *testing.T) {
	key, issuer := optest.Pair(t, nkeys.PrefixByteAccount)
	signing, signingPub := optest.Pair(t, nkeys.PrefixByteAccount)
	other, otherPub := optest.Pair(t, nkeys.PrefixByteAccount)
	box, xkey := optest.Pair(t, nkeys.PrefixByteCurve)
	foreign, _ := optest.Pair(t, nkeys.PrefixByteCurve)
	_, somebody := optest.Pair(t, nkeys.PrefixByteUser)
	_, elsewhere := optest.Pair(t, nkeys.PrefixByteServer)
	hourAgo := time.Now().Add(-time.Hour).Unix()

	plain := Service{Issuer: issuer}
	secret := Service{Issuer: issuer, XKey: xkey}
	operated := Service{Issuer: issuer, Operator: true, SigningKeys: []string{signingPub}}
	open := Service{Issuer: issuer, Operator: true, Accounts: []string{jwt.AnyAccount}}
	shared := Service{Issuer: issuer, Operator: true, Accounts: []string{otherPub}}

	user := func(fn func(*jwt.UserClaims)) service { return service{user: fn} }
	answer := func(fn func(*jwt.AuthorizationResponseClaims)) service { return service{answer: fn} }
	for _, tc := range []struct {
		name string
		to   Service
		by   service
		bad  string // expected error text; empty if the user is accepted
	}{
		{"user", plain, service{}, ""},
		{"no", plain, answer(func(a *jwt.AuthorizationResponseClaims) { a.Jwt, a.Error = "", "till is closed" }), "says: till is closed"},
		{"no and yes", plain, answer(func(a *jwt.AuthorizationResponseClaims) { a.Error = "till is closed" }), "Only Error or Jwt"},
		{"nothing said", plain, answer(func(a *jwt.AuthorizationResponseClaims) { a.Jwt = "" }), "Error or Jwt is required"},
		{"answer by another account", plain, service{signs: other}, "is not the issuer"},
		{"user by another account", plain, service{names: other}, "is not the issuer"},
		{"signing key without an operator", plain, user(func(u *jwt.UserClaims) { u.IssuerAccount = issuer }), "is for operator mode"},
		{"answer about somebody else", plain, answer(func(a *jwt.AuthorizationResponseClaims) { a.Subject = somebody }), "not about this login"},
		{"user is somebody else", plain, user(func(u *jwt.UserClaims) { u.Subject = somebody }), "not about this login"},
		{"answer for another server", plain, answer(func(a *jwt.AuthorizationResponseClaims) { a.Audience = elsewhere }), "is for server " + elsewhere},
		{"answer expired", plain, answer(func(a *jwt.AuthorizationResponseClaims) { a.Expires = hourAgo }), "expired"},
		{"user expired", plain, user(func(u *jwt.UserClaims) { u.Expires = hourAgo }), "expired"},
		{"subject that is none", plain, user(func(u *jwt.UserClaims) { u.Pub.Allow.Add("a..b") }), "not valid"},
		{"no user in it", plain, answer(func(a *jwt.AuthorizationResponseClaims) { a.Jwt = "eyJ" }), "holds no signed user"},

		{"encrypted", secret, service{box: box}, ""},
		{"encrypted service in clear", secret, service{}, ""},
		{"encrypted by somebody else", secret, service{box: foreign}, "is not encrypted for this server"},
		{"encrypted, signed by another account", secret, service{box: box, signs: other}, "is not the issuer"},
		{"encrypted unasked", plain, service{box: box}, "not a signed authorization response"},

		{"operator", operated, service{}, ""},
		{"operator, signing keys", operated, service{signs: signing, names: signing, user: func(u *jwt.UserClaims) { u.IssuerAccount = issuer }, answer: func(a *jwt.AuthorizationResponseClaims) { a.IssuerAccount = issuer }}, ""},
		{"operator, unknown signing key", operated, service{signs: other}, "is not the issuer"},
		{"operator, in another's name", operated, answer(func(a *jwt.AuthorizationResponseClaims) { a.IssuerAccount = otherPub }), "in the name of account"},
		{"operator, account not allowed", operated, service{names: other}, "not among the allowed_accounts"},
		{"operator, account allowed", shared, service{names: other}, ""},
		{"operator, account allowed by its signing key", shared, service{names: signing, user: func(u *jwt.UserClaims) { u.IssuerAccount = otherPub }}, ""},
		{"operator, any account", open, service{names: other}, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := newServer(t)
			r := ask(t, s, tc.to)
			tc.by.key = key
			u, err := r.Read(tc.by.respond(t, r))
			switch {
			case tc.bad == "" && (err != nil || u.Subject != r.user || u.Audience != "APP"):
				t.Errorf("%v, %v", u, err)
			case tc.bad != "" && (err == nil || u != nil || !strings.Contains(err.Error(), tc.bad)):
				t.Errorf("%v, %v; want an error that says %q", u, err, tc.bad)
			}
		})
	}
}

// A response cannot be used twice, or at another server.
func TestAnswerServesOnce(t *testing.T) {
	key, issuer := optest.Pair(t, nkeys.PrefixByteAccount)
	s, twin := newServer(t), newServer(t)
	first, second := ask(t, s, Service{Issuer: issuer}), ask(t, s, Service{Issuer: issuer})
	answer := service{key: key}.respond(t, first)
	if _, err := first.Read(answer); err != nil {
		t.Fatal(err)
	}
	if _, err := second.Read(answer); !errors.Is(err, ErrOtherUser) {
		t.Errorf("the answer to one request serves another: %v", err)
	}
	first.server = twin
	if _, err := first.Read(answer); err == nil {
		t.Error("an answer for one server serves at another")
	}
}

func TestRefusal(t *testing.T) {
	key, issuer := optest.Pair(t, nkeys.PrefixByteAccount)
	r := ask(t, newServer(t), Service{Issuer: issuer})
	var no *RefusedError
	_, err := r.Read(service{key: key, answer: func(a *jwt.AuthorizationResponseClaims) { a.Jwt, a.Error = "", "closed" }}.respond(t, r))
	if !errors.As(err, &no) || no.Reason != "closed" {
		t.Errorf("a no is %v", err)
	}
	if _, err := r.Read(nil); !errors.Is(err, ErrEmpty) {
		t.Errorf("an empty answer is %v", err)
	}
	if _, err := r.Read(make([]byte, MaxAnswer+1)); !errors.Is(err, ErrTooLarge) {
		t.Errorf("a huge answer is %v", err)
	}
}

// FuzzAnswer checks that every accepted response is one that the issuer signed for this request.
func FuzzAnswer(f *testing.F) {
	key, issuer := optest.Pair(f, nkeys.PrefixByteAccount)
	other, _ := optest.Pair(f, nkeys.PrefixByteAccount)
	s := newServer(f)
	r := ask(f, s, Service{Issuer: issuer})
	right := service{key: key}.respond(f, r)
	want, err := r.Read(right)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(right)
	f.Add(service{key: key, answer: func(a *jwt.AuthorizationResponseClaims) { a.Jwt, a.Error = "", "no" }}.respond(f, r))
	f.Add(service{key: other}.respond(f, r))
	f.Add([]byte(strings.Replace(string(right), ".", "..", 1)))
	f.Add([]byte("eyJ0eXAiOiJKV1QiLCJhbGciOiJlZDI1NTE5LW5rZXkifQ.e30."))
	f.Fuzz(func(t *testing.T, answer []byte) {
		if got, err := r.Read(answer); err == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("accepted %+v", got)
		}
	})
}
