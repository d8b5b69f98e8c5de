package monitor_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/testwait"
)

// TestEnds checks the events for every way in which a connection can end.
func TestEnds(t *testing.T) {
	s, r := start(t, `
system_account: SYS
accounts {
  SYS { users: [ { user: sys, password: p } ] }
  LINE { users: [ { user: plc, password: p } ], limits { max_connections: 1 } }
  OFFICE { users: [ { user: boss, password: p } ] }
}
max_payload: 100
authorization { timeout: 1 }
`), record(t, "ends")
	told := make(chan *nats.Msg, 1000)
	for _, subj := range []string{"$SYS.ACCOUNT.*.CONNECT", "$SYS.ACCOUNT.*.DISCONNECT", "$SYS.SERVER.*.CLIENT.AUTH.ERR"} {
		if _, err := s.sys.ChanSubscribe(subj, told); err != nil {
			t.Fatal(err)
		}
	}
	counts := make(chan *nats.Msg, 1000)
	if _, err := s.sys.ChanSubscribe("$SYS.ACCOUNT.LINE.SERVER.CONNS", counts); err != nil {
		t.Fatal(err)
	}
	if err := s.sys.Flush(); err != nil {
		t.Fatal(err)
	}
	// events returns the published events, up to and including one client's disconnect and the next
	// client's connect.
	events := func() string {
		t.Helper()
		var list []string
		for {
			select {
			case m := <-told:
				var doc struct {
					Client struct{ Acc, User, Name string }
					Reason string
				}
				if err := json.Unmarshal(m.Data, &doc); err != nil {
					t.Fatal(err)
				}
				tokens := strings.Split(m.Subject, ".")
				what := tokens[len(tokens)-1]
				switch {
				case doc.Client.Name != "last":
					list = append(list, fmt.Sprintf("%s of %s (%s) in %s: %s", what, doc.Client.User, doc.Client.Name, doc.Client.Acc, doc.Reason))
					if what == "DISCONNECT" {
						s.connect("boss", nats.Name("last")).Close()
					}
				case what == "DISCONNECT":
					slices.Sort(list)
					return strings.Join(list, "; ")
				}
			case <-time.After(testwait.Patience):
				t.Fatal("nothing is told")
			}
		}
	}
	u, err := url.Parse(s.url)
	if err != nil {
		t.Fatal(err)
	}
	const plc = `CONNECT {"user":"plc","pass":"p","name":"n","verbose":false}` + "\r\n"
	const boss = `CONNECT {"user":"boss","pass":"p","name":"n","verbose":false}` + "\r\n"
	for _, tc := range []struct{ name, says string }{
		{"nothing", ""},
		{"no login", "PING\r\n"},
		{"nonsense first", "HELLO\r\n"},
		{"nonsense", plc + "HELLO\r\n"},
		{"wrong password", `CONNECT {"user":"plc","pass":"x","name":"n"}` + "\r\n"},
		{"no user", `CONNECT {"name":"n"}` + "\r\n"},
		{"token", `CONNECT {"auth_token":"secret","name":"n"}` + "\r\n"},
		{"too large", plc + "PUB a 101\r\n"},
		{"second login", plc + boss + "HELLO\r\n"},
		{"second login, refused", plc + `CONNECT {"user":"boss","pass":"x"}` + "\r\n"},
		{"old protocol", `CONNECT {"user":"plc","pass":"p","name":"n","protocol":7}` + "\r\n"},
		{"no headers", `CONNECT {"user":"plc","pass":"p","name":"n","headers":false,"no_responders":true}` + "\r\n"},
	} {
		if tc.says == "" {
			s.setAuthTimeout(time.Millisecond)
		}
		conn, err := net.Dial("tcp", u.Host)
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.SetDeadline(time.Now().Add(testwait.Patience))
		_, _ = io.WriteString(conn, tc.says)
		_, _ = io.Copy(io.Discard, conn)
		_ = conn.Close()
		if tc.says == "" {
			s.setAuthTimeout(testwait.Patience)
		}
		r.expect(tc.name, events())
		// An event with the account's connection count is published whenever a client leaves the
		// account, even if the client only moves to another account.
		var last string
		for len(counts) > 0 {
			last = string((<-counts).Data)
		}
		if last != "" && !strings.Contains(last, `"conns":0`) && *oracle == "" {
			t.Errorf("%s: no client is left, and what is told last is %s", tc.name, last)
		}
	}
	first := s.connect("plc")
	if _, err := nats.Connect(s.url, nats.UserInfo("plc", "p"), nats.Name("second"), nats.Timeout(testwait.Patience)); err == nil {
		t.Error("the account takes more than it may")
	}
	r.expect("account full", events())
	first.Close()
	r.expect("end", events())
}
