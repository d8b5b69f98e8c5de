package manager

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"

	"petiole/internal/nats/access/resolver"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/optest"
	"petiole/internal/testkit/testwait"
	"petiole/node/access/operator"
)

// store is a resolver that the test fills. The test can give an account a gate, which is a channel:
// Fetch of that account then blocks until the channel is closed.
type store struct {
	mu    sync.Mutex
	jwts  map[string]string
	gates map[string]chan struct{}
	asked map[string]int
}

func (s *store) Fetch(ctx context.Context, key string) (string, error) {
	s.mu.Lock()
	s.asked[key]++
	gate := s.gates[key]
	s.mu.Unlock()
	if gate != nil {
		select {
		case <-gate:
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if token, ok := s.jwts[key]; ok {
		return token, nil
	}
	return "", resolver.ErrUnknown
}

// put adds the accounts to the resolver.
func (s *store) put(accounts ...*optest.Account) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range accounts {
		s.jwts[a.Key] = a.JWT
	}
}

type world struct {
	t *testing.T
	*store
	op  *optest.Operator
	reg *Registry
	srv *broker.Server
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{
		t: t, op: optest.NewOperator(t),
		store: &store{jwts: make(map[string]string), gates: make(map[string]chan struct{}), asked: make(map[string]int)},
	}
	w.reg = New(Options{Trust: operator.NewTrust(nil, []string{w.op.Key}), Resolver: w.store, Log: slog.New(slog.DiscardHandler)})
	var err error
	if w.srv, err = broker.New(broker.Options{Host: "127.0.0.1", Port: -1, Admit: w.reg.Admit, AuthTimeout: testwait.Patience}); err != nil {
		t.Fatal(err)
	}
	if err := w.reg.Serve(w.srv, nil, ""); err != nil {
		t.Fatal(err)
	}
	if err := w.srv.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		w.reg.Close()
		ctx, cancel := context.WithTimeout(context.Background(), testwait.Patience)
		defer cancel()
		if err := w.srv.Shutdown(ctx); err != nil {
			t.Error(err)
		}
	})
	return w
}

// push stores the account's JWT and notifies the registry.
func (w *world) push(a *optest.Account, edit ...func(*jwt.AccountClaims)) {
	w.t.Helper()
	if len(edit) > 0 {
		a.Edit(edit...)
	}
	w.put(a)
	if err := w.reg.Update(a.Key); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) remove(a *optest.Account) {
	w.t.Helper()
	w.mu.Lock()
	delete(w.jwts, a.Key)
	w.mu.Unlock()
	if err := w.reg.Update(a.Key); err != nil {
		w.t.Fatal(err)
	}
}

// login connects as the user. errs receives the server's later errors.
func (w *world) login(u *optest.User, opts ...nats.Option) (nc *nats.Conn, errs chan error, err error) {
	errs = make(chan error, 100)
	seed, err := u.Pair.Seed()
	if err != nil {
		return nil, nil, err
	}
	nc, err = nats.Connect(w.srv.ClientURL(), append([]nats.Option{
		nats.UserJWTAndSeed(u.JWT, string(seed)), nats.Timeout(testwait.Patience), nats.NoReconnect(),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { errs <- err }),
		nats.ClosedHandler(func(nc *nats.Conn) { errs <- nc.LastError() }),
	}, opts...)...)
	if err == nil {
		w.t.Cleanup(nc.Close)
	}
	return nc, errs, err
}

func (w *world) in(u *optest.User, opts ...nats.Option) (*nats.Conn, chan error) {
	w.t.Helper()
	nc, errs, err := w.login(u, opts...)
	if err != nil {
		w.t.Fatal(err)
	}
	return nc, errs
}

func (w *world) out(u *optest.User) {
	w.t.Helper()
	if _, _, err := w.login(u); !errors.Is(err, nats.ErrAuthorization) {
		w.t.Errorf("logged in: %v", err)
	}
}

func expect(t *testing.T, errs chan error, text string) {
	t.Helper()
	select {
	case err := <-errs:
		if err == nil || !strings.Contains(strings.ToLower(err.Error()), text) {
			t.Errorf("%v, want %q", err, text)
		}
	case <-time.After(testwait.Patience):
		t.Fatalf("nothing is said of %q", text)
	}
}

func TestAccountsComeAndGo(t *testing.T) {
	w := newWorld(t)
	a, b := w.op.Account("A"), w.op.Account("B")
	al, eve, bo := a.User("al"), a.User("eve"), b.User("bo")
	w.out(al) // the account has not been pushed
	w.push(a)
	w.push(b)
	bystander, bystanding := w.in(bo)
	_, errs := w.in(eve)
	nc, _ := w.in(al)
	w.mu.Lock()
	asked := w.asked[a.Key]
	w.mu.Unlock()
	if asked > 2 {
		t.Errorf("the account is asked for %d times", asked)
	}
	w.push(a, func(c *jwt.AccountClaims) { c.RevokeAt(eve.Key, time.Now().Add(time.Minute)) })
	expect(t, errs, "authentication revoked")
	w.out(eve)
	if err := nc.FlushTimeout(testwait.Patience); err != nil {
		t.Errorf("another user of the account: %v", err)
	}
	_, errs = w.in(al)
	w.remove(a)
	expect(t, errs, "authorization violation")
	w.out(al)
	w.push(a)
	w.in(al)
	if err := bystander.FlushTimeout(testwait.Patience); err != nil || len(bystanding) > 0 {
		t.Errorf("a user of another account: %v", err)
	}
	w.mu.Lock()
	w.jwts[a.Key] = b.JWT
	w.mu.Unlock()
	if err := w.reg.Update(a.Key); !errors.Is(err, errOther) {
		t.Error(err)
	}
	w.in(al) // the failed update has changed nothing, so the user can still log in
}

// Clients reconnect when their account is renewed, as they would after a server outage.
func TestAccountExpiresAndIsRenewed(t *testing.T) {
	w := newWorld(t)
	a := w.op.Account("A")
	al := a.User("al")
	w.push(a, func(c *jwt.AccountClaims) { c.Expires = time.Now().Add(time.Hour).Unix() })
	back := make(chan bool, 1)
	_, errs := w.in(al, func(o *nats.Options) error {
		o.AllowReconnect, o.MaxReconnect, o.ReconnectWait, o.IgnoreAuthErrorAbort = true, -1, 10*time.Millisecond, true
		o.ReconnectedCB = func(*nats.Conn) { back <- true }
		return nil
	})
	w.push(a, func(c *jwt.AccountClaims) { c.Expires = time.Now().Unix() + 1 })
	expect(t, errs, "account authentication expired")
	w.push(a, func(c *jwt.AccountClaims) { c.Expires = 0 })
	for timeout := time.After(testwait.Patience); ; {
		select {
		case <-back:
			return
		case <-errs: // discard the errors of refused reconnects, because a full channel would block the client's callbacks
		case <-timeout:
			t.Fatal("the client does not come back")
		}
	}
}

// An account's newest JWT replaces the one in use even if the new JWT has expired. That holds
// whether it arrives by Update or by a resolver lookup.
func TestExpiredJWTCounts(t *testing.T) {
	for name, notice := range map[string]func(*world, string) error{
		"update": func(w *world, key string) error { return w.reg.Update(key) },
		"search": func(w *world, key string) error { _ = w.reg.find(w.t.Context(), key); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			a := w.op.Account("A")
			al := a.User("al")
			w.put(a)
			_, errs := w.in(al)
			a.Edit(func(c *jwt.AccountClaims) { c.Expires = 1 })
			w.put(a)
			if err := notice(w, a.Key); err != nil {
				t.Fatal(err)
			}
			expect(t, errs, "account authentication expired")
			w.out(al)
			w.push(a, func(c *jwt.AccountClaims) { c.Expires = 0 })
			w.in(al)
		})
	}
}

func TestStaleExpiredPushIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := quiet(t)
		a := w.op.Account("A", func(c *jwt.AccountClaims) { c.Expires = 1 })
		stale := *a.Claims
		time.Sleep(time.Minute)
		w.push(a, func(c *jwt.AccountClaims) { c.Expires = 0 })
		if err := w.reg.Check(&stale); !errors.Is(err, broker.ErrAccountExpired) {
			t.Errorf("an older JWT: %v", err)
		}
		time.Sleep(time.Minute)
		a.Edit(func(c *jwt.AccountClaims) { c.Expires = 1 })
		if err := w.reg.Check(a.Claims); err != nil {
			t.Errorf("a newer JWT: %v", err)
		}
	})
}

func TestPushLowersSubscriptions(t *testing.T) {
	w := newWorld(t)
	a := w.op.Account("A")
	w.put(a)
	nc, errs := w.in(a.User("al"))
	for range 2 {
		if _, err := nc.SubscribeSync("x"); err != nil {
			t.Fatal(err)
		}
	}
	if err := nc.FlushTimeout(testwait.Patience); err != nil {
		t.Fatal(err)
	}
	w.push(a, func(c *jwt.AccountClaims) { c.Limits.Subs = 1 })
	expect(t, errs, "maximum subscriptions exceeded")
}

// A slow lookup of one account does not block logins to others.
func TestSlowResolver(t *testing.T) {
	w := newWorld(t)
	a, b := w.op.Account("A"), w.op.Account("B")
	w.put(a, b)
	gate := make(chan struct{})
	w.gates[a.Key] = gate
	done := make(chan error, 2)
	for range 2 {
		go func() {
			_, _, err := w.login(a.User("al"))
			done <- err
		}()
	}
	w.in(b.User("bo"))
	close(gate)
	for range 2 {
		if err := <-done; err != nil && !errors.Is(err, nats.ErrAuthorization) { // the login may have timed out
			t.Error(err)
		}
	}
	w.in(a.User("al"))
}

// quiet returns a registry without clients, for tests under testing/synctest.
func quiet(t *testing.T) *world {
	t.Helper()
	w := &world{
		t: t, op: optest.NewOperator(t),
		store: &store{jwts: make(map[string]string), gates: make(map[string]chan struct{}), asked: make(map[string]int)},
	}
	w.reg = New(Options{Trust: operator.NewTrust(nil, []string{w.op.Key}), Resolver: w.store, Log: slog.New(slog.DiscardHandler)})
	srv, err := broker.New(broker.Options{Admit: w.reg.Admit})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.reg.Serve(srv, nil, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.reg.Close)
	return w
}

// imports returns an edit that adds an import from another account.
func imports(from *optest.Account) func(*jwt.AccountClaims) {
	return func(c *jwt.AccountClaims) {
		c.Imports.Add(&jwt.Import{Account: from.Key, Subject: "price", Type: jwt.Service})
	}
}

// A login to a loaded account does not wait for the lookup of another account that the first
// imports from and that is missing.
func TestMissingImportHoldsUpNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := quiet(t)
		shop := w.op.Account("SHOP")
		till := w.op.Account("TILL", imports(shop))
		gate := make(chan struct{})
		w.gates[shop.Key] = gate
		w.put(till)
		if _, err := w.reg.Account(t.Context(), till.Key); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			time.Sleep(retryMost)
			began := time.Now()
			if _, err := w.reg.Account(t.Context(), till.Key); err != nil || time.Since(began) > 0 {
				t.Errorf("%v after %v", err, time.Since(began))
			}
		}
		w.put(shop)
		close(gate)
		time.Sleep(retryMost)
		if _, err := w.reg.Account(t.Context(), till.Key); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		if w.reg.loaded(shop.Key) == nil {
			t.Error("the account that is imported from is not looked for again")
		}
	})
}

// A login that races with the first push of its account succeeds.
func TestPushDuringLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := quiet(t)
		shop := w.op.Account("SHOP")
		till := w.op.Account("TILL", imports(shop))
		w.put(till, shop)
		for _, a := range []*optest.Account{till, shop} {
			w.gates[a.Key] = make(chan struct{})
		}
		go func() {
			if _, err := w.reg.Account(t.Context(), till.Key); err != nil {
				t.Error(err)
			}
		}()
		for _, a := range []*optest.Account{till, shop} {
			synctest.Wait()
			w.push(a)
			close(w.gates[a.Key])
		}
		synctest.Wait()
		if w.reg.loaded(till.Key) == nil || w.reg.loaded(shop.Key) == nil {
			t.Error("an account is missing")
		}
	})
}

// An importer without a token loses its import when the export becomes private.
func TestExportBecomesPrivate(t *testing.T) {
	w := newWorld(t)
	shop := w.op.Account("SHOP", func(c *jwt.AccountClaims) { c.Exports.Add(&jwt.Export{Subject: "price", Type: jwt.Service}) })
	till := w.op.Account("TILL", imports(shop))
	w.put(till, shop)
	serves, _ := w.in(shop.User("shop"))
	if _, err := serves.Subscribe("price", func(m *nats.Msg) { _ = m.Respond([]byte("7")) }); err != nil {
		t.Fatal(err)
	}
	if err := serves.FlushTimeout(testwait.Patience); err != nil {
		t.Fatal(err)
	}
	asks, _ := w.in(till.User("till"))
	for _, private := range []bool{false, true, false} {
		w.push(shop, func(c *jwt.AccountClaims) { c.Exports[0].TokenReq = private })
		if _, err := asks.Request("price", nil, testwait.Patience); errors.Is(err, nats.ErrNoResponders) != private || err != nil && !private {
			t.Errorf("private %v: %v", private, err)
		}
	}
}

// An activation token takes effect when it becomes valid, even if nothing else changes.
func TestActivationBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := quiet(t)
		shop := w.op.Account("SHOP", func(c *jwt.AccountClaims) {
			c.Exports.Add(&jwt.Export{Subject: "price", Type: jwt.Service, TokenReq: true})
		})
		till := w.op.Account("TILL", imports(shop))
		token := jwt.NewActivationClaims(till.Key)
		token.ImportSubject, token.ImportType, token.NotBefore = "price", jwt.Service, time.Now().Add(time.Hour).Unix()
		text, err := token.Encode(shop.Pair)
		if err != nil {
			t.Fatal(err)
		}
		till.Edit(func(c *jwt.AccountClaims) { c.Imports[0].Token = text })
		w.put(till, shop)
		if _, err := w.reg.Account(t.Context(), till.Key); err != nil {
			t.Fatal(err)
		}
		for want := range 2 {
			synctest.Wait()
			w.reg.mu.RLock()
			n := len(w.reg.accounts[till.Key].imports)
			w.reg.mu.RUnlock()
			if n != want {
				t.Errorf("%d imports, want %d", n, want)
			}
			time.Sleep(2 * time.Hour)
		}
	})
}

// If a new login causes a newer account JWT to be fetched, that JWT also applies to the clients
// that are already connected.
func TestFoundRevocation(t *testing.T) {
	w := newWorld(t)
	a := w.op.Account("A")
	al, eve := a.User("al"), a.User("eve")
	w.put(a)
	_, errs := w.in(eve)
	w.push(a, imports(w.op.Account("B"))) // account B does not exist
	a.Edit(func(c *jwt.AccountClaims) { c.RevokeAt(eve.Key, time.Now().Add(time.Minute)) })
	w.put(a)
	w.reg.mu.Lock()
	w.reg.accounts[a.Key].tried = time.Time{}
	w.reg.mu.Unlock()
	w.in(al)
	expect(t, errs, "authentication revoked")
}

func TestImportsOfAccounts(t *testing.T) {
	w := newWorld(t)
	shop := w.op.Account("SHOP", func(c *jwt.AccountClaims) {
		c.Exports.Add(&jwt.Export{Subject: "price", Type: jwt.Service, TokenReq: true})
	})
	till := w.op.Account("TILL")
	token := func() string {
		c := jwt.NewActivationClaims(till.Key)
		c.ImportSubject, c.ImportType = "price", jwt.Service
		text, err := c.Encode(shop.Pair)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	till.Edit(func(c *jwt.AccountClaims) {
		c.Imports.Add(&jwt.Import{Account: shop.Key, Subject: "price", Type: jwt.Service, Token: token()})
	})
	w.put(till, shop)
	asks, _ := w.in(till.User("till"))
	serve := func() {
		t.Helper()
		nc, _ := w.in(shop.User("shop"))
		if _, err := nc.Subscribe("price", func(m *nats.Msg) { _ = m.Respond([]byte("7")) }); err != nil {
			t.Fatal(err)
		}
		if err := nc.FlushTimeout(testwait.Patience); err != nil {
			t.Fatal(err)
		}
	}
	ask := func(want error) {
		t.Helper()
		if _, err := asks.Request("price", nil, testwait.Patience); !errors.Is(err, want) {
			t.Errorf("%v, want %v", err, want)
		}
	}
	ask(nats.ErrNoResponders)
	serve()
	ask(nil)
	w.push(shop, func(c *jwt.AccountClaims) { c.Exports[0].RevokeAt(till.Key, time.Now().Add(time.Minute)) })
	ask(nats.ErrNoResponders)
	w.push(shop, func(c *jwt.AccountClaims) { c.Exports[0].ClearRevocation(till.Key) })
	ask(nil)
	w.remove(shop)
	ask(nats.ErrNoResponders)
	w.push(shop)
	serve()
	ask(nil)
}
