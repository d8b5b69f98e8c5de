package broker

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/effort"
)

// A responder that takes too long may not answer any more.
func TestResponsesExpire(t *testing.T) {
	only := &Permissions{Subscribe: SubjectPermission{Allow: []string{"svc"}}, Responses: &ResponsePermission{Max: -1, Expires: time.Nanosecond}}
	s := run(t, Options{Users: []User{{Name: "late", Password: "l", Permissions: only}, {Name: "b", Password: "b"}}})
	late, b := rawAs(t, s, "late", "l"), rawAs(t, s, "b", "b")
	late.send("SUB svc 1\r\nPING\r\n")
	late.expect("PONG\r\n")
	b.send("PUB svc re 0\r\n\r\n")
	late.expect("MSG svc 1 re 0\r\n\r\n")
	late.send("PUB re 0\r\n\r\n")
	late.expect("-ERR 'Permissions Violation for Publish to \"re\"'\r\n")
}

func TestPermissions(t *testing.T) {
	s := run(t, Options{Users: []User{
		{Name: "all", Password: "x"},
		{Name: "some", Password: "x", Permissions: &Permissions{
			Publish:   SubjectPermission{Allow: []string{"out.*", "svc"}, Deny: []string{"out.secret"}},
			Subscribe: SubjectPermission{Allow: []string{"in.>", "_INBOX.>"}, Deny: []string{"in.secret"}},
		}},
		{Name: "svc", Password: "x", Permissions: &Permissions{Subscribe: SubjectPermission{Allow: []string{"svc", "only q"}}, Responses: &ResponsePermission{}}},
	}})
	const con = `CONNECT {"verbose":false,"headers":true,"no_responders":true,"pass":"x","user":`
	r := rawDial(t, s)
	r.send(con + "\"some\"}\r\nPUB out.a 0\r\n\r\nPUB out.secret 0\r\n\r\nPUB out.a.b 0\r\n\r\nPUB out.secret 0\r\n\r\nSUB in.secret 1\r\nSUB in.a 2\r\nSUB out.a g 3\r\nSUB in.* 4\r\nSUB in.secret q 5\r\nPING\r\n")
	r.expect("-ERR 'Permissions Violation for Publish to \"out.secret\"'\r\n")
	r.expect("-ERR 'Permissions Violation for Publish to \"out.a.b\"'\r\n")
	r.expect("-ERR 'Permissions Violation for Publish to \"out.secret\"'\r\n")
	r.expect("-ERR 'Permissions Violation for Subscription to \"in.secret\"'\r\n")
	r.expect("-ERR 'Permissions Violation for Subscription to \"out.a\" using queue \"g\"'\r\n")
	r.expect("-ERR 'Permissions Violation for Subscription to \"in.secret\" using queue \"q\"'\r\n")
	r.expect("PONG\r\n")
	all := dial(t, s, nats.UserInfo("all", "x"))
	check(t, all.Publish("in.secret", []byte("hidden")))
	check(t, all.Publish("in.open", []byte("seen")))
	check(t, all.Flush())
	r.expect("MSG in.open 4 4\r\nseen\r\n")

	svc := rawDial(t, s)
	svc.send(con + "\"svc\"}\r\nSUB svc 1\r\nSUB only 2\r\nSUB only q 3\r\nPUB free 0\r\n\r\nPING\r\n")
	svc.expect("-ERR 'Permissions Violation for Subscription to \"only\"'\r\n-ERR 'Permissions Violation for Publish to \"free\"'\r\nPONG\r\n")
	r.send("PUB svc _INBOX.1 2\r\nhi\r\n")
	svc.expect("MSG svc 1 _INBOX.1 2\r\nhi\r\n")
	r.send("SUB _INBOX.1 9\r\nPING\r\n")
	r.expect("PONG\r\n")
	svc.send("PUB _INBOX.1 2\r\nho\r\nPUB _INBOX.1 2\r\nho\r\nPING\r\n")
	svc.expect("-ERR 'Permissions Violation for Publish to \"_INBOX.1\"'\r\nPONG\r\n")
	r.expect("MSG _INBOX.1 9 2\r\nho\r\n")
}

// TestUnansweredRequests sends many requests to a client that has a response permission and answers
// few of them. The remembered reply subjects must be evicted one by one, at a cost that does not
// grow with their number.
func TestUnansweredRequests(t *testing.T) {
	fillsTable(t)
	p := newPerms(&Permissions{Responses: &ResponsePermission{}})
	expect := func(from, to int) time.Duration {
		start := time.Now()
		for i := from; i < to; i++ {
			p.expect(fmt.Appendf(nil, "r.%d", i))
			if len(p.replies) > maxReplies {
				t.Fatalf("%d replies remembered, want %d at most", len(p.replies), maxReplies)
			}
		}
		return time.Since(start)
	}
	few := expect(0, maxReplies)
	if _, ok := p.replies["r.0"]; !ok || len(p.replies) != maxReplies {
		t.Fatalf("%d replies remembered, want %d", len(p.replies), maxReplies)
	}
	const rounds = 5
	many := time.Hour // the shortest time of several rounds, because on a busy machine any single round may be slow
	for i := range rounds {
		many = min(many, expect((1+i)*maxReplies, (2+i)*maxReplies))
	}
	if effort.Idle() && many > 20*few+time.Second {
		t.Errorf("%d requests took %v at best, as many before that %v", maxReplies, many, few)
	}
	if _, ok := p.replies[fmt.Sprintf("r.%d", (1+rounds)*maxReplies-1)]; !ok {
		t.Error("the last request is forgotten")
	}

	for k, r := range p.replies {
		r.expires = time.Now().Add(-time.Minute)
		p.replies[k] = r
	}
	p.pruned = time.Time{}
	p.expect([]byte("new"))
	if len(p.replies) != 1 {
		t.Errorf("%d replies remembered after all but one have expired", len(p.replies))
	}
}

// fillsTable skips a test in short mode.
func fillsTable(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("one goroutine fills a large table, which is slow under the race detector and shows it nothing")
	}
}
