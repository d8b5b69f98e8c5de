package broker

import (
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/testwait"
)

// origins registers a handler that reports the origin of each message.
func origins(t *testing.T, a *Account, subj string) <-chan Origin {
	t.Helper()
	got := make(chan Origin, 8)
	_, err := a.Handle(subj, func(m *Msg) { got <- m.Origin })
	check(t, err)
	return got
}

// TestRequestsAcrossAccounts follows messages through imports and mappings to LINE's API. The
// paths over routes and gateways are tested in hub/cluster/gateway.
func TestRequestsAcrossAccounts(t *testing.T) {
	responds := &Permissions{Responses: &ResponsePermission{}}
	all := []accounts.Export{{Subject: ">"}, {Subject: ">", Service: true}}
	s := run(t, Options{
		Users: []User{
			{Name: "line", Password: "p", Account: "LINE"},
			{Name: "office", Password: "p", Account: "OFFICE"},
			{Name: "line worker", Password: "p", Account: "LINE", Permissions: responds},
			{Name: "office worker", Password: "p", Account: "OFFICE", Permissions: responds},
			{Name: "caller", Password: "p", Account: "LINE", Permissions: &Permissions{Publish: SubjectPermission{Allow: []string{"work"}}}},
		},
		Accounts: []AccountOptions{
			{
				Name: "LINE", Exports: all, Imports: []accounts.Import{{Account: "OFFICE", Subject: "news", To: "$JS.API.X"}},
				Mappings: []transform.Mapping{mapTo("alias", "$JS.API.X")},
			},
			{Name: "OFFICE", Exports: all, Imports: []accounts.Import{
				{Service: true, Account: "LINE", Subject: "$JS.>", To: "line.>"},
				{Service: true, Account: "LINE", Subject: "$JS.ACK.>"},
				{Service: true, Account: "LINE", Subject: "alias"},
				{Service: true, Account: "LINE", Subject: "work", To: "line-work"},
			}},
		},
	})
	line, office := s.account("LINE"), s.account("OFFICE")
	got := origins(t, line, "$JS.>")
	as := func(user string) *nats.Conn { return dial(t, s, nats.UserInfo(user, "p")) }
	for _, user := range []string{"line worker", "office worker"} {
		nc := as(user)
		_, err := nc.Subscribe("work", func(m *nats.Msg) { _ = m.Respond(nil) })
		check(t, err)
		check(t, nc.Flush())
	}
	publish := func(user, subj, reply string) func() {
		return func() { check(t, as(user).PublishMsg(&nats.Msg{Subject: subj, Reply: reply})) }
	}
	for _, c := range []struct {
		name string
		send func()
		want Origin
	}{
		{"mapping", publish("line", "alias", ""), FromClient},
		{"imported service", publish("office", "line.API.X", ""), FromClient},
		{"imported service and mapping", publish("office", "alias", ""), FromClient},
		{"acknowledgement", func() { line.Publish("work", "$JS.ACK.S.C.1", nil, nil) }, FromClient},
		{"acknowledgement through an import", func() { office.Publish("work", "$JS.ACK.S.C.1", nil, nil) }, FromClient},
		{"flow control", func() { line.Publish("work", "$JS.FC.S.C.1", nil, nil) }, FromClient},

		{"imported stream", publish("office", "news", ""), FromServer},
		{"the server's message through an import", func() { office.Publish("line.API.X", "", nil, nil) }, FromServer},
		{"response", publish("caller", "work", "$JS.API.X"), FromServer},
		{"response through an import", publish("office", "work", "line.API.X"), FromServer},
		{"response that an import makes an acknowledgement", publish("office", "work", "line.ACK.S.C.1"), FromServer},
		{"a service's answer through an import", publish("office", "line-work", "line.API.X"), FromServer},
	} {
		c.send()
		testwait.Until(t, c.name, func() bool { return len(got) > 0 })
		if origin := <-got; origin != c.want {
			t.Errorf("%s: origin %d, want %d", c.name, origin, c.want)
		}
	}

	// A consumer may push a flow control request to an imported service. The service's response
	// goes to $JS.FC, and handlers must be allowed to act on it.
	flow := origins(t, office, "$JS.FC.>")
	office.Publish("line-work", "$JS.FC.S.C.1", nil, nil)
	testwait.Until(t, "the answer to flow control", func() bool { return len(flow) > 0 })
	if <-flow != FromClient {
		t.Error("a service's answer to flow control is no request")
	}

	r := rawDial(t, s)
	r.send(`CONNECT {"verbose":false,"user":"caller","pass":"p"}` + "\r\n")
	for _, reply := range []string{"$JS.ACK.S.C.1", "$JS.FC.S.C.1", "_R_.a.b"} {
		r.send("PUB work " + reply + " 0\r\n\r\n")
		r.expect("-ERR 'Permissions Violation for Publish with Reply of \"" + reply + "\"'\r\n")
	}
}
