package broker

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/subject/transform"
	"petiole/internal/testkit/testwait"
)

// TestAccountsAreApart checks that clients of one account see nothing of another.
func TestAccountsAreApart(t *testing.T) {
	users := []User{{Name: "ann", Password: "p", Account: "A"}, {Name: "bob", Password: "p", Account: "B"}, {Name: "gil", Password: "p"}}
	s := run(t, Options{Users: users, Mappings: []transform.Mapping{mapTo("mapped", "elsewhere")}})
	s.AnswerSystem()
	_, err := s.Account().Handle("svc", func(m *Msg) { m.Respond(nil, []byte("global")) })
	check(t, err)
	conns := make([]*nats.Conn, len(users))
	all, group := make([]*nats.Subscription, len(users)), make([]*nats.Subscription, len(users))
	for i, u := range users {
		conns[i] = dial(t, s, nats.UserInfo(u.Name, "p"), nats.Name("at "+u.Name))
		all[i] = subscribe(t, conns[i], "m.>")
		group[i], err = conns[i].QueueSubscribeSync("m.*", "workers")
		check(t, err)
		check(t, conns[i].Flush())
	}
	for i, u := range users {
		for n := range i + 1 {
			check(t, conns[i].Publish(fmt.Sprint("m.", n), []byte(u.Name)))
		}
	}
	for _, nc := range conns {
		check(t, nc.Flush())
	}
	for i, u := range users {
		for _, sub := range []*nats.Subscription{all[i], group[i]} {
			if n, _, _ := sub.Pending(); n != i+1 {
				t.Errorf("%s has %d messages, want %d", u.Name, n, i+1)
			}
			for range i + 1 {
				if m := next(t, sub); string(m.Data) != u.Name {
					t.Errorf("%s got a message of %s", u.Name, m.Data)
				}
			}
		}
	}

	ann, bob, gil := conns[0], conns[1], conns[2]
	if _, err := ann.Request("svc", nil, testwait.Patience); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("a service of the global account answers A: %v", err)
	}
	_, err = bob.Subscribe("mapped", func(m *nats.Msg) { _ = m.Respond(nil) })
	check(t, err)
	if _, err := bob.Request("mapped", nil, testwait.Patience); err != nil {
		t.Errorf("a mapping of the global account concerns B: %v", err)
	}
	if _, err := gil.Request("mapped", nil, testwait.Patience); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("the mapping does not concern its own account: %v", err)
	}
	for i, name := range []string{"A", "B", GlobalAccount} {
		info := ask(t, conns[i], "USER.INFO", "")["data"].(map[string]any)
		list := fmt.Sprint(ask(t, conns[i], "SERVER.PING.CONNZ", `{"auth":true}`)["data"])
		st := ask(t, conns[i], "ACCOUNT.PING.STATZ", `{"accounts":["A","B"]}`)["data"].(map[string]any)["account_statz"].([]any)
		if info["account"] != name || strings.Count(list, "name:at ") != 1 || !strings.Contains(list, "name:at "+users[i].Name) || len(st) != 1 {
			t.Errorf("%s is told %v\n%s\n%v", users[i].Name, info, list, st)
		}
		if st := st[0].(map[string]any); st["acc"] != name || st["conns"] != 1.0 || st["received"].(map[string]any)["msgs"].(float64) > 20 {
			t.Errorf("counters of %s: %v", name, st)
		}
	}
	if st := s.Stats(); st.Connections != 3 || st.InMsgs < 6+3*3 {
		t.Errorf("counters of the server: %+v", st)
	}
}

// A reload that moves a user to another account closes its connections, and no others.
func TestUserMovesToAnotherAccount(t *testing.T) {
	users := func(account string) Options {
		return Options{Users: []User{{Name: "ann", Password: "p", Account: "A"}, {Name: "bob", Password: "p", Account: account}}}
	}
	s := run(t, users("B"))
	ann, bob := dial(t, s, nats.UserInfo("ann", "p")), rawDial(t, s)
	sub := subscribe(t, ann, "m")
	login := `CONNECT {"verbose":false,"user":"bob","pass":"p"}` + "\r\n"
	bob.send(login + "SUB m 1\r\nPING\r\n")
	bob.expect("PONG\r\n")
	check(t, reload(s, users("A")))
	bob.expectEOF()
	bob = rawDial(t, s)
	bob.send(login + "PUB m 2\r\nhi\r\nPING\r\n")
	bob.expect("PONG\r\n")
	if m := next(t, sub); string(m.Data) != "hi" {
		t.Errorf("got %q", m.Data)
	}
}

// A client that first runs as the no_auth_user and then logs in to another account keeps nothing of
// the first account, such as its mappings. That holds even if all its input arrives in one socket
// read.
func TestLoginChangesTheAccount(t *testing.T) {
	s := run(t, Options{
		NoAuthUser: "guest", Mappings: []transform.Mapping{mapTo("m", "lost")},
		Users: []User{{Name: "guest", Password: "p"}, {Name: "ann", Password: "p", Account: "A"}},
	})
	r := rawDial(t, s)
	r.send("SUB > 1\r\n" + `CONNECT {"verbose":false,"user":"ann","pass":"p"}` + "\r\nSUB m 2\r\nPUB m 1\r\na\r\nPING\r\n")
	r.expect("+OK\r\nMSG m 2 1\r\na\r\nPONG\r\n")
	s.Account().Publish("m", "", nil, []byte("global"))
	r.send("PING\r\n")
	r.expect("PONG\r\n")
}
