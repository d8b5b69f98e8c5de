package broker

import (
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/testwait"
)

// These tests check that the activity of one account does not affect another.

func login(user string) string {
	return `CONNECT {"verbose":false,"headers":true,"user":"` + user + `","pass":"p"}` + "\r\n"
}

// A publisher does not wait for slow readers in another account, whether they import its stream or
// get its responses. A requester does wait for a slow service.
func TestSlowReadersOfAnotherAccount(t *testing.T) {
	s := run(t, sharing(
		[]accounts.Export{{Subject: "state"}, {Subject: "ask", Service: true}},
		[]accounts.Import{{Account: "LINE", Subject: "state"}, {Service: true, Account: "LINE", Subject: "ask"}},
	), func(s *Server) { s.stallMax, s.stuckAfter = time.Hour, time.Hour })
	data := strings.Repeat("x", stallFrom)
	msg := func(subj string) string { return fmt.Sprintf("PUB %s %d\r\n%s\r\n", subj, len(data), data) }
	line := rawDial(t, s)
	line.send(login("line") + "SUB ask 1\r\nPING\r\n")
	line.expect("PONG\r\n")

	slow := pipeDial(t, s)
	slow.send(login("office") + "SUB state 1\r\nPING\r\n")
	slow.expect("PONG\r\n")
	line.send(msg("state") + msg("state") + "PING\r\n")
	line.expect("PONG\r\n")

	slow = pipeDial(t, s)
	slow.send(login("office") + "SUB in 1\r\nPUB ask in 0\r\n\r\nPUB ask in 0\r\n\r\nPING\r\n")
	slow.expect("PONG\r\n")
	answers := ""
	for range 2 {
		head, err := line.r.ReadString('\n')
		check(t, err)
		answers += msg(strings.Fields(head)[3])
		for text := ""; text != "\r\n"; { // skip the headers
			text, err = line.r.ReadString('\n')
			check(t, err)
		}
		line.expect("\r\n")
	}
	line.send(answers + "PING\r\n")
	line.expect("PONG\r\n")
	if n := s.Stats().Stalls; n != 0 {
		t.Errorf("publishers have waited %d times", n)
	}
}

// Closed clients are garbage collected even if they published to each other across accounts.
func TestClientsOfOtherAccountsAreForgotten(t *testing.T) {
	names := []string{"line", "office"}
	both := func(own, other string) accounts.Account {
		return accounts.Account{
			Name: strings.ToUpper(own), Exports: []accounts.Export{{Subject: own + ".>"}},
			Imports: []accounts.Import{{Account: strings.ToUpper(other), Subject: other + ".>"}},
		}
	}
	o := sharing(nil, nil)
	o.Accounts = []AccountOptions{{Account: both("line", "office")}, {Account: both("office", "line")}}
	s := run(t, o)
	const clients = 60
	var freed atomic.Int64
	var last *raw
	for i := range clients {
		own, other := names[i%2], names[(i+1)%2]
		r := rawDial(t, s)
		r.send(login(own) + fmt.Sprintf("SUB %s.%d 1\r\nPING\r\n", other, i))
		r.expect("PONG\r\n")
		s.mu.Lock()
		for _, c := range s.clients {
			if c.info.Load().ID == uint64(i+1) {
				runtime.AddCleanup(c, func(struct{}) { freed.Add(1) }, struct{}{})
			}
		}
		s.mu.Unlock()
		if last != nil {
			for range 3 {
				r.send(fmt.Sprintf("PUB %s.%d 1\r\nx\r\n", own, i-1))
				last.expect(fmt.Sprintf("MSG %s.%d 1 1\r\nx\r\n", own, i-1))
			}
			_ = last.conn.Close()
			testwait.Until(t, "the client to leave", func() bool { return s.Stats().Connections == 1 })
		}
		last = r
	}
	testwait.Until(t, "clients to be freed", func() bool {
		runtime.GC()
		return freed.Load() >= clients-5
	})
}

// An account that floods a service does not evict the pending responses of others.
func TestRequestsOfAnotherAccount(t *testing.T) {
	fillsTable(t)
	s := run(t, sharing(nil, nil))
	line := s.account("LINE")
	by := s.newImportRoute(importRouteSpec{importer: "OFFICE", Service: true, Account: "LINE", Subject: "q"})
	key, _ := line.expect(pendingResponse{acc: s.account("OFFICE"), reply: "r", by: by}, nil)
	for range 3 * maxPendingResponses {
		line.expect(pendingResponse{acc: s.account("GUEST"), reply: "r", by: by}, nil)
	}
	if _, ok := line.responses.take(key, false); !ok {
		t.Error("the answer is not expected any more")
	}
}

// After a reload removes an import, no outstanding response gets through. Other changes do not
// affect them.
func TestAnswersEndWithTheImport(t *testing.T) {
	share := func(threshold time.Duration, imports ...accounts.Import) Options {
		return sharing([]accounts.Export{{Subject: "log", Service: true, Answers: accounts.Stream, Threshold: threshold}}, imports)
	}
	log := accounts.Import{Service: true, Account: "LINE", Subject: "log"}
	s := run(t, share(0, log))
	line, office := dial(t, s, nats.UserInfo("line", "p")), dial(t, s, nats.UserInfo("office", "p"))
	asked, inbox := subscribe(t, line, "log"), subscribe(t, office, "in")
	check(t, office.PublishRequest("log", "in", nil))
	m := next(t, asked)
	for i, tt := range []struct {
		o     Options
		comes bool
	}{{share(0, log), true}, {share(time.Hour, log), true}, {share(0), false}, {share(0, log), false}} {
		check(t, reload(s, tt.o))
		check(t, m.Respond([]byte("x")))
		check(t, line.Flush())
		check(t, office.Flush())
		if n, _, _ := inbox.Pending(); n > 0 != tt.comes {
			t.Errorf("after reload %d: %d answers", i, n)
		}
		for n, _, _ := inbox.Pending(); n > 0; n-- {
			next(t, inbox)
		}
	}
}

// A reload that modifies an import loses no message in flight.
func TestReloadWhileAsked(t *testing.T) {
	const many = 1000
	change := func(share bool) Options {
		imports := []accounts.Import{{Service: true, Account: "LINE", Subject: "q", Share: share}}
		for i := range many {
			imports = append(imports, accounts.Import{Service: true, Account: "LINE", Subject: "q", To: fmt.Sprint("other.", i), Share: share})
		}
		return sharing([]accounts.Export{{Subject: "q", Service: true}}, imports)
	}
	s := run(t, change(false))
	line, office := dial(t, s, nats.UserInfo("line", "p")), dial(t, s, nats.UserInfo("office", "p"))
	_, err := line.Subscribe("q", func(m *nats.Msg) { _ = m.Respond(nil) })
	check(t, err)
	check(t, line.Flush())
	reloads := 20
	if testing.Short() {
		reloads = 4
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i := range reloads {
			_ = reload(s, change(i%2 == 0))
		}
	}()
	for asked := 0; ; asked++ {
		if _, err := office.Request("q", nil, testwait.Patience); err != nil {
			t.Fatalf("request %d: %v", asked, err)
		}
		select {
		case <-done:
			return
		default:
		}
	}
}

// An account's payload limit applies right after CONNECT, even to input from the same read.
func TestPayloadLimitWithTheLogin(t *testing.T) {
	o := sharing(nil, nil)
	o.Accounts[0].MaxPayload = 10
	s := run(t, o)
	r := rawDial(t, s)
	r.send(login("line") + "PUB x 11\r\n12345678901\r\nPING\r\n")
	r.expect("-ERR 'Maximum Payload Violation'\r\n")
	r.expectEOF()
}

// A trace destination is a subject in the publisher's account, and has no effect in others.
func TestTraceStaysAtHome(t *testing.T) {
	s := run(t, sharing(
		[]accounts.Export{{Subject: "state"}, {Subject: "ask", Service: true}},
		[]accounts.Import{{Account: "LINE", Subject: "state"}, {Service: true, Account: "LINE", Subject: "ask"}},
	))
	line, office := dial(t, s, nats.UserInfo("line", "p")), dial(t, s, nats.UserInfo("office", "p"))
	for _, tt := range []struct {
		from, to *nats.Conn
		subj     string
	}{{line, office, "state"}, {office, line, "ask"}} {
		heard, traces := subscribe(t, tt.to, tt.subj), subscribe(t, tt.to, "trace")
		m := nats.NewMsg(tt.subj)
		m.Header.Set("Nats-Trace-Dest", "trace")
		check(t, tt.from.PublishMsg(m))
		got := next(t, heard)
		check(t, tt.to.PublishMsg(&nats.Msg{Subject: "sent.on", Header: got.Header}))
		check(t, tt.to.Flush())
		if n, _, _ := traces.Pending(); n != 0 {
			t.Errorf("%s: who sends the message on traces it for another account", tt.subj)
		}
	}
}

// Reloads that add and remove accounts, users, exports, imports, mappings and limits lose no
// message on unchanged paths, and leak none to other accounts.
func TestReloadsUnderLoad(t *testing.T) {
	change := func(i int) Options {
		o := sharing(
			[]accounts.Export{{Subject: "stays"}, {Subject: "q", Service: true, Threshold: time.Duration(i%3) * time.Minute}, {Subject: "goes"}},
			[]accounts.Import{{Account: "LINE", Subject: "stays"}, {Service: true, Account: "LINE", Subject: "q", Share: i%2 == 0}},
		)
		if i%2 == 0 {
			o.Users = append(o.Users, User{Name: "new", Password: "p", Account: "NEW"})
			o.Accounts = append(o.Accounts, AccountOptions{Name: "NEW", Imports: []accounts.Import{{Account: "LINE", Subject: "goes", To: "came"}}})
			o.Accounts[1].Mappings = []transform.Mapping{mapTo("other", "elsewhere")}
			o.Accounts[0].MaxSubs = 10
		}
		return o
	}
	s := run(t, change(0))
	line, office, guest := dial(t, s, nats.UserInfo("line", "p")), dial(t, s, nats.UserInfo("office", "p")), dial(t, s, nats.UserInfo("guest", "p"))
	_, err := line.Subscribe("q", func(m *nats.Msg) { _ = m.Respond(m.Data) })
	check(t, err)
	check(t, line.Flush())
	heard, nothing := subscribe(t, office, "stays"), subscribe(t, guest, ">")
	done := make(chan error, 1)
	go func() {
		for i := range 60 {
			if err := reload(s, change(i+1)); err != nil {
				done <- err
				return
			}
			nc, err := nats.Connect(s.ClientURL(), nats.UserInfo("new", "p"), nats.NoReconnect(), nats.Timeout(testwait.Patience))
			if (err == nil) != (i%2 == 1) {
				done <- fmt.Errorf("after reload %d the new user is told %w", i, err)
				return
			}
			if err == nil {
				_, _ = nc.SubscribeSync("came")
				defer nc.Close()
			}
		}
		done <- nil
	}()
	for sent := 0; ; sent++ {
		text := fmt.Sprint(sent)
		check(t, line.Publish("stays", []byte(text)))
		check(t, line.Publish("goes", nil))
		if m, err := office.Request("q", []byte(text), testwait.Patience); err != nil || string(m.Data) != text {
			t.Fatalf("request %d: %v", sent, err)
		}
		if m := next(t, heard); string(m.Data) != text {
			t.Fatalf("heard %s, want %s", m.Data, text)
		}
		select {
		case err := <-done:
			check(t, err)
			if n, _, _ := nothing.Pending(); n != 0 {
				t.Errorf("a guest hears %d messages", n)
			}
			return
		default:
		}
	}
}

// USER.INFO describes the requester, even if its account imports all subjects from another.
func TestUserInfoOverImport(t *testing.T) {
	s := run(t, sharing([]accounts.Export{{Subject: ">", Service: true}}, []accounts.Import{{Service: true, Account: "LINE", Subject: ">"}}))
	s.AnswerSystem()
	office := dial(t, s, nats.UserInfo("office", "p"))
	inbox := subscribe(t, office, "in")
	check(t, office.PublishRequest("$SYS.REQ.USER.INFO", "in", nil))
	for range 2 {
		if m := next(t, inbox); !strings.Contains(string(m.Data), `"account":"OFFICE"`) {
			t.Errorf("told %s", m.Data)
		}
	}
}

// Publishing to a thousand importing accounts needs no memory per pair of client and account.
func TestManyImporters(t *testing.T) {
	const importers, clients = 1000, 50
	o := Options{Accounts: []AccountOptions{{Name: "HQ", Exports: []accounts.Export{{Subject: "news"}}}}}
	for i := range importers {
		o.Accounts = append(o.Accounts, AccountOptions{Name: fmt.Sprint("SHOP", i), Imports: []accounts.Import{{Account: "HQ", Subject: "news"}}})
	}
	s := run(t, o)
	heard := 0
	for i := range importers {
		_, err := s.account(fmt.Sprint("SHOP", i)).Handle("news", func(*Msg) { heard++ })
		check(t, err)
	}
	memory := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // pools keep their buffers for one collection
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before := memory()
	all := make([]*Publisher, clients)
	for i := range all {
		all[i] = s.account("HQ").NewPublisher()
		for range 3 {
			all[i].Publish("news", "", nil, nil)
		}
	}
	if heard != 3*clients*importers {
		t.Errorf("%d are heard", heard)
	}
	if n := (memory() - before) / clients / importers; effort.Idle() && n > 300 {
		t.Errorf("%d bytes for each client and account", n)
	}
	runtime.KeepAlive(all)
}

// Only the server sets Nats-Request-Info.
func TestNobodyPretends(t *testing.T) {
	s := run(t, sharing([]accounts.Export{{Subject: "ask", Service: true}}, []accounts.Import{{Service: true, Account: "LINE", Subject: "ask"}}))
	asked := subscribe(t, dial(t, s, nats.UserInfo("line", "p")), "ask")
	// Publish a forged Nats-Request-Info from inside the server, as a stream does when it
	// republishes a client's message.
	s.account("OFFICE").Publish("ask", "", []byte("NATS/1.0\r\nNats-Request-Info: {\"acc\":\"HEAD\"}\r\n\r\n"), nil)
	if who := next(t, asked).Header.Get("Nats-Request-Info"); who != "" {
		t.Errorf("the service is told that %s asks", who)
	}
}
