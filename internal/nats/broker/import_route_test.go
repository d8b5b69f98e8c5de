package broker

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/testwait"
)

// sharing returns options for a factory line, an office and a guest. LINE exports, and OFFICE
// imports.
func sharing(exports []accounts.Export, imports []accounts.Import) Options {
	return Options{
		Users: []User{{Name: "line", Password: "p", Account: "LINE"}, {Name: "office", Password: "p", Account: "OFFICE"}, {Name: "guest", Password: "p", Account: "GUEST"}},
		Accounts: []AccountOptions{
			{Name: "LINE", Exports: exports},
			{Name: "OFFICE", Imports: imports},
		},
	}
}

func TestImportedStream(t *testing.T) {
	s := run(t, sharing(
		[]accounts.Export{{Subject: "line.*.state"}, {Subject: "orders.>", Accounts: []string{"OFFICE"}}},
		[]accounts.Import{{Account: "LINE", Subject: "line.*.state", To: "factory.$1"}, {Account: "LINE", Subject: "orders.>"}},
	))
	line, office, guest := dial(t, s, nats.UserInfo("line", "p")), dial(t, s, nats.UserInfo("office", "p")), dial(t, s, nats.UserInfo("guest", "p"))
	state, all, nothing := subscribe(t, office, "factory.7"), subscribe(t, office, ">"), subscribe(t, guest, ">")
	workers := make([]*nats.Subscription, 2)
	for i, nc := range []*nats.Conn{line, office} {
		var err error
		workers[i], err = nc.QueueSubscribeSync("orders.*", "workers")
		check(t, err)
		check(t, nc.Flush())
	}
	m := nats.NewMsg("line.7.state")
	m.Data, m.Reply = []byte("up"), "answer.here"
	m.Header.Set("K", "v")
	check(t, line.PublishMsg(m))
	check(t, line.Publish("line.7.secret", nil))
	for range 10 {
		check(t, line.Publish("orders.1", nil))
	}
	check(t, office.Publish("orders.2", nil)) // this message stays in the importing account OFFICE, because a stream flows only from exporter to importer
	check(t, line.Flush())
	check(t, office.Flush())
	if m := next(t, state); m.Subject != "factory.7" || string(m.Data) != "up" || m.Header.Get("K") != "v" || m.Reply != "answer.here" {
		t.Errorf("got %+v", m)
	}
	if n, _, _ := all.Pending(); n != 12 {
		t.Errorf("the office hears %d messages, want 12", n)
	}
	if n, _, _ := nothing.Pending(); n != 0 {
		t.Errorf("a guest hears %d messages", n)
	}
	for i, want := range []int{10, 11} { // the queue group in each account gets every message that its account sees
		if n, _, _ := workers[i].Pending(); n != want {
			t.Errorf("group %d has %d messages, want %d", i, n, want)
		}
	}
	// A request from the importer has no responders, because an exported stream is not a service.
	check(t, all.Unsubscribe())
	check(t, state.Unsubscribe())
	check(t, office.Flush())
	if _, err := line.Request("line.7.state", nil, testwait.Patience); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("a request that nobody hears: %v", err)
	}
}

func TestImportedService(t *testing.T) {
	s := run(t, sharing(
		[]accounts.Export{{Subject: "stop.*", Service: true}, {Subject: "log", Service: true, Answers: accounts.Stream}},
		[]accounts.Import{{Service: true, Account: "LINE", Subject: "stop.*", To: "line.$1.stop", Share: true}, {Service: true, Account: "LINE", Subject: "log"}},
	))
	line, office, guest := dial(t, s, nats.UserInfo("line", "p")), dial(t, s, nats.UserInfo("office", "p"), nats.Name("desk")), dial(t, s, nats.UserInfo("guest", "p"))
	if _, err := office.Request("line.7.stop", nil, testwait.Patience); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("nobody serves: %v", err)
	}
	var reply string
	_, err := line.Subscribe("stop.*", func(m *nats.Msg) {
		reply = m.Reply
		answer := nats.NewMsg(m.Reply)
		answer.Data = fmt.Append(nil, m.Subject, " ", m.Header.Get("Nats-Request-Info"))
		answer.Header.Set("K", "v")
		_ = m.RespondMsg(answer)
		_ = m.Respond([]byte("twice"))
	})
	check(t, err)
	_, err = line.Subscribe("log", func(m *nats.Msg) {
		for i := range 3 {
			_ = m.Respond([]byte{byte('a' + i)})
		}
		_ = m.Respond(nil)
		_ = m.Respond([]byte("late"))
	})
	check(t, err)
	check(t, line.Flush())

	inbox := subscribe(t, office, "my.inbox")
	m := nats.NewMsg("line.7.stop")
	m.Reply = "my.inbox"
	m.Header.Set("Nats-Request-Info", `{"acc":"LINE"}`)
	check(t, office.PublishMsg(m))
	got := next(t, inbox)
	var who struct{ Acc, User, Name string }
	text := string(got.Data)
	if len(text) < 8 || text[:7] != "stop.7 " || json.Unmarshal([]byte(text[7:]), &who) != nil || who.Acc != "OFFICE" || who.Name != "desk" || who.User != "office" || got.Header.Get("K") != "v" {
		t.Errorf("answer %q, %v", text, got.Header)
	}
	if len(reply) < 5 || reply[:4] != "_R_." {
		t.Errorf("the service sees the reply subject %q", reply)
	}
	// The reply subject allowed one response, which has been sent. Neither the service nor another
	// account can use it again.
	check(t, line.Publish(reply, []byte("again")))
	check(t, guest.Publish(reply, []byte("forged")))
	check(t, line.Flush())
	check(t, guest.Flush())
	check(t, office.Flush())
	if n, _, _ := inbox.Pending(); n != 0 {
		t.Errorf("%d more answers to a request that wants one", n)
	}

	check(t, office.PublishRequest("log", "my.inbox", nil))
	for _, want := range []string{"a", "b", "c", ""} {
		if m := next(t, inbox); string(m.Data) != want {
			t.Errorf("got %q, want %q", m.Data, want)
		}
	}
	check(t, line.Flush())
	check(t, office.Flush())
	if n, _, _ := inbox.Pending(); n != 0 {
		t.Errorf("%d answers behind the last", n)
	}
	if _, err := guest.Request("stop.7", nil, testwait.Patience); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("a service that is not imported: %v", err)
	}
}

// A request crosses several accounts, and the serving account's mappings apply.
func TestServiceOverTwoAccounts(t *testing.T) {
	svc := func(account, subj, to string) []accounts.Import {
		return []accounts.Import{{Service: true, Account: account, Subject: subj, To: to}}
	}
	export := []accounts.Export{{Subject: ">", Service: true}, {Subject: ">"}}
	s := run(t, Options{
		Users: []User{{Name: "a", Password: "p", Account: "A"}, {Name: "b", Password: "p", Account: "B"}, {Name: "c", Password: "p", Account: "C"}},
		Accounts: []AccountOptions{
			{Name: "A", Exports: export, Mappings: []transform.Mapping{mapTo("a.old", "a.new")}},
			{Name: "B", Exports: export, Imports: svc("A", "a.old", "b")},
			{Name: "C", Imports: append(svc("B", "b", "c"), accounts.Import{Account: "A", Subject: "a.>"})},
		},
	})
	a, c := dial(t, s, nats.UserInfo("a", "p")), dial(t, s, nats.UserInfo("c", "p"))
	_, err := a.Subscribe("a.new", func(m *nats.Msg) { _ = m.Respond([]byte(m.Header.Get("Nats-Request-Info"))) })
	check(t, err)
	check(t, a.Flush())
	heard := subscribe(t, c, "a.>") // this subscription must get nothing: a request that enters the account is not passed on through its exported stream
	m, err := c.Request("c", nil, testwait.Patience)
	if err != nil {
		t.Fatal(err)
	}
	var who struct{ Acc, Svc, User string }
	if json.Unmarshal(m.Data, &who) != nil || who.Acc != "C" || who.Svc != "B" || who.User != "" {
		t.Errorf("the service hears of %s", m.Data)
	}
	if n, _, _ := heard.Pending(); n != 0 {
		t.Errorf("%d requests are heard", n)
	}
}

// When a request crosses several imports, the share setting of the first one decides what all later
// accounts learn about the requester.
func TestFirstImportShares(t *testing.T) {
	export := []accounts.Export{{Subject: "q", Service: true}}
	for _, share := range [][2]bool{{false, false}, {false, true}, {true, false}, {true, true}} {
		s := run(t, Options{
			Users: []User{{Name: "alice", Password: "p", Account: "A"}},
			Accounts: []AccountOptions{
				{Name: "A", Imports: []accounts.Import{{Service: true, Account: "B", Subject: "q", Share: share[0]}}},
				{Name: "B", Exports: export, Imports: []accounts.Import{{Service: true, Account: "C", Subject: "q", Share: share[1]}}},
				{Name: "C", Exports: export},
			},
		})
		_, err := s.account("C").Handle("q", func(m *Msg) {
			c := m.Client // JetStream puts these client details into its audit events
			m.Respond(nil, fmt.Append(nil, string(m.Header), c.User, c.Name, c.IP))
		})
		check(t, err)
		m, err := dial(t, s, nats.UserInfo("alice", "p"), nats.Name("till")).Request("q", nil, testwait.Patience)
		check(t, err)
		for _, detail := range []string{"alice", "till", "127.0.0.1"} {
			if n := strings.Count(string(m.Data), detail); share[0] && n != 2 || !share[0] && n != 0 {
				t.Errorf("share %v: the service learns %q", share, m.Data)
			}
		}
	}
}

// A reload takes imports away and adds others; those that stay miss nothing.
func TestImportsChange(t *testing.T) {
	exports := []accounts.Export{{Subject: ">"}, {Subject: ">", Service: true}}
	stays := accounts.Import{Account: "LINE", Subject: "stays"}
	s := run(t, sharing(exports, []accounts.Import{stays, {Account: "LINE", Subject: "goes"}}))
	line, office := dial(t, s, nats.UserInfo("line", "p")), dial(t, s, nats.UserInfo("office", "p"))
	all := subscribe(t, office, ">")
	say := func(want ...string) {
		t.Helper()
		for _, subj := range []string{"stays", "goes", "comes"} {
			check(t, line.Publish(subj, nil))
		}
		check(t, line.Flush())
		check(t, office.Flush())
		for _, subj := range want {
			if m := next(t, all); m.Subject != subj {
				t.Errorf("got %s, want %s", m.Subject, subj)
			}
		}
		if n, _, _ := all.Pending(); n != 0 {
			t.Errorf("%d messages too many", n)
		}
	}
	say("stays", "goes")
	check(t, reload(s, sharing(exports, []accounts.Import{stays, {Account: "LINE", Subject: "comes"}})))
	say("stays", "comes")
	if err := reload(s, sharing(exports[1:], []accounts.Import{stays})); err == nil {
		t.Error("an import without export is accepted")
	}
	say("stays", "comes")
	check(t, reload(s, sharing(nil, nil)))
	say()
}

func TestLimitsOfAnAccount(t *testing.T) {
	o := sharing(nil, nil)
	o.Accounts[0].MaxConn, o.Accounts[0].MaxSubs, o.Accounts[0].MaxPayload = 1, 2, 10
	s := run(t, o)
	login := `CONNECT {"verbose":false,"user":"line","pass":"p"}` + "\r\n"
	r := rawDial(t, s)
	r.send(login + "SUB a 1\r\nSUB b 2\r\nSUB c 3\r\nPING\r\n")
	r.expect("-ERR 'maximum subscriptions exceeded'\r\nPONG\r\n")
	other := rawDial(t, s)
	other.send(login)
	other.expect("-ERR 'maximum account active connections exceeded'\r\n")
	other.expectEOF()
	dial(t, s, nats.UserInfo("office", "p")) // the account OFFICE has no connection limit, so its user can still connect
	r.send("PUB x 11\r\n")
	r.expect("-ERR 'Maximum Payload Violation'\r\n")
	r.expectEOF()
	_ = r.conn.Close()
	for began := time.Now(); s.account("LINE").conns() != 0; time.Sleep(time.Millisecond) {
		if time.Since(began) > testwait.Patience {
			t.Fatal("the client that left still counts")
		}
	}
	nc := dial(t, s, nats.UserInfo("line", "p"))
	check(t, nc.Flush()) // the INFO that follows the login arrives before this returns
	if err := nc.Publish("x", make([]byte, 11)); !errors.Is(err, nats.ErrMaxPayload) {
		t.Errorf("the client does not know the limit: %v", err)
	}
	for range 3 {
		dial(t, s, nats.UserInfo("office", "p"), nats.NoReconnect())
	}
	o.Accounts[1].MaxConn = 2
	check(t, reload(s, o))
	testwait.Until(t, "those beyond a lower limit to leave", func() bool { return s.account("OFFICE").conns() == 2 })
	if n := s.account("LINE").conns(); n != 1 {
		t.Errorf("the other account has %d clients left", n)
	}
}

// The number of remembered unanswered requests is bounded.
func TestForgottenRequests(t *testing.T) {
	fillsTable(t)
	s := run(t, sharing(nil, nil))
	line, office := s.account("LINE"), s.account("OFFICE")
	by := s.newImportRoute(importRouteSpec{importer: "OFFICE", Service: true, Account: "LINE", Subject: "q"})
	first, _ := line.expect(pendingResponse{acc: office, reply: "r", by: by}, nil)
	for range 2 * maxPendingResponses {
		line.expect(pendingResponse{acc: office, reply: "r", by: by}, nil)
	}
	x := line.responses
	if n := len(x.tables[office].open) + len(x.tables[office].older); n > 2*maxPendingResponses {
		t.Errorf("%d are remembered", n)
	}
	if _, ok := x.take(first, false); ok {
		t.Error("the oldest is remembered")
	}
	key, _ := line.expect(pendingResponse{acc: office, reply: "r", threshold: time.Nanosecond, by: by}, nil)
	time.Sleep(time.Microsecond)
	if _, ok := x.take(key, false); ok {
		t.Error("an answer comes after its time")
	}
}

// A subscriber in an account that imports a stream counts as a listener in the exporting account.
func TestListenersInOtherAccounts(t *testing.T) {
	exports := []accounts.Export{{Subject: ">"}}
	s := run(t, sharing(exports, []accounts.Import{{Account: "LINE", Subject: "p.*", To: "from.line.$1"}}))
	line, office := s.account("LINE"), dial(t, s, nats.UserInfo("office", "p"))
	told := make(chan bool, 10)
	cancel := line.WatchListeners("p.d", "", func(has bool) { told <- has })
	defer cancel()
	if line.Listens("p.d", "") {
		t.Error("an import alone listens")
	}
	sub := subscribe(t, office, "from.line.d")
	if !<-told || !line.Listens("p.d", "") || line.Listens("p.d", "q") || line.Listens("p.e", "") {
		t.Error("the subscription does not listen")
	}
	p := line.NewPublisher()
	p.Deliver("p.d", "orders.1", nil, nil, []byte("x")) // deliver to an inbox under another subject, as a push consumer does
	p.Flush()
	if m := next(t, sub); m.Subject != "orders.1" || string(m.Data) != "x" {
		t.Errorf("got %+v", m)
	}
	check(t, sub.Unsubscribe())
	if <-told {
		t.Error("it listens after it has ended")
	}
	subscribe(t, office, "from.line.d")
	if !<-told {
		t.Error("the next does not listen")
	}
	check(t, reload(s, sharing(exports, nil)))
	if <-told || line.Listens("p.d", "") {
		t.Error("it listens without the import")
	}
	check(t, reload(s, sharing(exports, []accounts.Import{{Account: "LINE", Subject: "p.d", To: "from.line.d"}})))
	if !<-told {
		t.Error("it does not listen by another import")
	}
	cancel()
	if s.account("OFFICE").watched["from.line.d"] != nil || line.watched["p.d"] != nil {
		t.Error("a watch that has ended is still known")
	}
}
