package monitor_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/testwait"
)

// The system account gets events for connects, disconnects, refusals, kicks and the server's
// shutdown.
func TestEvents(t *testing.T) {
	s, r := start(t, factory), record(t, "events")
	told := map[string]chan *nats.Msg{"ACCOUNT": make(chan *nats.Msg, 1000), "SERVER": make(chan *nats.Msg, 1000)}
	for kind, msgs := range told {
		if _, err := s.sys.ChanSubscribe("$SYS."+kind+".>", msgs); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.sys.Flush(); err != nil {
		t.Fatal(err)
	}
	// next waits for the next event on a subject.
	next := func(why, subj string) {
		t.Helper()
		kind, _, _ := strings.Cut(subj, ".")
		for {
			select {
			case m := <-told[kind]:
				if m.Subject == "$SYS."+strings.ReplaceAll(subj, "ID", s.id) {
					r.expect(why+": "+subj, string(m.Data))
					return
				}
			case <-time.After(testwait.Patience):
				t.Fatalf("%s: nothing on %s", why, subj)
			}
		}
	}
	next("now and then", "SERVER.ID.STATSZ") // check the periodic statistics before any other client connects, while the number of clients is constant
	plc := s.connect("plc")
	next("login", "SERVER.ACCOUNT.LINE.CONNS")
	next("login", "ACCOUNT.LINE.SERVER.CONNS")
	next("login", "ACCOUNT.LINE.CONNECT")
	plc.Close()
	next("end", "ACCOUNT.LINE.SERVER.CONNS")
	next("end", "ACCOUNT.LINE.DISCONNECT")
	if _, err := nats.Connect(s.url, nats.UserInfo("plc", "wrong"), nats.Timeout(testwait.Patience)); !errors.Is(err, nats.ErrAuthorization) {
		t.Fatal(err)
	}
	next("wrong password", "SERVER.ID.CLIENT.AUTH.ERR")
	next("wrong password", "ACCOUNT.$G.DISCONNECT")
	boss := s.connect("boss")
	id, err := boss.GetClientID()
	if err != nil {
		t.Fatal(err)
	}
	s.ask(s.sys, "$SYS.REQ.SERVER.ID.KICK", fmt.Sprintf(`{"cid":%d}`, id))
	next("kicked", "ACCOUNT.OFFICE.DISCONNECT")
	s.stop()
	next("stop", "SERVER.ID.SHUTDOWN")
}
