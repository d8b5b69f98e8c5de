package broker

import (
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/effort"
)

// testLeaf is a leaf that keeps the messages that it gets.
type testLeaf struct {
	*Leaf
	t   testing.TB
	mu  sync.Mutex
	got []*LeafMsg
}

// addLeaf adds a leaf with subscriptions of the form "subject" or "subject queue".
func addLeaf(t testing.TB, a *Account, o LeafOptions, subs ...string) *testLeaf {
	l := &testLeaf{t: t}
	o.Send = func(m *LeafMsg) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.got = append(l.got, m.Keep())
	}
	l.Leaf = a.NewLeaf(o)
	t.Cleanup(l.Close)
	for _, s := range subs {
		l.listen(s)
	}
	return l
}

func (l *testLeaf) listen(sub string) *LeafSubscription {
	subj, queue, _ := strings.Cut(sub, " ")
	s, err := l.Subscribe(subj, queue)
	check(l.t, err)
	return s
}

// take returns a description of the messages that the leaf has got since the previous call.
func (l *testLeaf) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var list []string
	for _, m := range l.got {
		s := string(m.Subject)
		if len(m.Reply) > 0 {
			s += " reply=" + string(m.Reply)
		}
		if len(m.Groups) > 0 {
			s += fmt.Sprint(" ", slices.Sorted(slices.Values(m.Groups)))
		}
		if m.Exported {
			s += " exported"
		}
		list = append(list, s)
	}
	l.got = nil
	return strings.Join(list, ", ")
}

func (l *testLeaf) send(subj string, m LeafMsg) Verdict {
	m.Subject = []byte(subj)
	b := l.Batch()
	defer b.Flush()
	return b.Publish(&m)
}

func same[T any](t testing.TB, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %#v, want %#v", what, got, want)
	}
}

// counter registers a handler that counts messages. The returned function gives the number of
// messages since that function was last called.
func counter(t testing.TB, a *Account, subj, queue string) (count func() int, s *Subscription) {
	var n atomic.Int64
	s, err := a.HandleQueue(subj, queue, func(*Msg) { n.Add(1) })
	check(t, err)
	return func() int { return int(n.Swap(0)) }, s
}

// stream registers a handler that behaves like a stream's.
func stream(t testing.TB, a *Account, name, subj string, exported bool) (count func() int) {
	n := 0
	_, err := a.Rehandle(nil, []string{subj}, func(m *Msg) {
		switch {
		case !m.Capture(name, true, func(*Msg) (bool, bool) { return exported, exported }):
		case m.Trace() != nil:
			m.Trace().Stream(name, string(m.Subject), false, "")
		default:
			n++
		}
	})
	check(t, err)
	return func() (got int) { got, n = n, 0; return got }
}

func mapping(from, to string) transform.Mapping {
	return transform.Mapping{Source: from, Destinations: []transform.Destination{{Subject: to, Weight: 100}}}
}

// linkedAccounts returns options with two accounts: LINK, which the leaves are in, and APP. Imports
// carry messages between the two in both directions.
func linkedAccounts() Options {
	return Options{NoListen: true, Accounts: []AccountOptions{
		{
			Name:     "LINK",
			Exports:  []accounts.Export{{Subject: "cmd.>"}, {Subject: "news.>"}, {Subject: "alarm.>", Service: true}},
			Imports:  []accounts.Import{{Account: "APP", Subject: "ask", Service: true}},
			Mappings: []transform.Mapping{mapping("old", "new")},
		},
		{
			Name: "APP", Exports: []accounts.Export{{Subject: "ask", Service: true}},
			Imports: []accounts.Import{
				{Account: "LINK", Subject: "cmd.>"},
				{Account: "LINK", Subject: "news.>", To: "hq.>"},
				{Account: "LINK", Subject: "alarm.>", Service: true},
			},
		},
	}}
}

func TestLeafGetsOneCopy(t *testing.T) {
	a := run(t, Options{NoListen: true}).Account()
	leaves := make([]*testLeaf, 20)
	for i := range leaves {
		leaves[i] = addLeaf(t, a, LeafOptions{}, "a.b", "a.*", ">", fmt.Sprint("a.b p", i), fmt.Sprint("*.b q", i))
	}
	data := []byte("data")
	a.Publish("a.b", "r", nil, data)
	clear(data)
	first := leaves[0].got[0]
	for i, l := range leaves {
		if m := l.got[0]; &m.Data[0] != &first.Data[0] || string(m.Data) != "data" {
			t.Errorf("leaf %d does not share a copy of the bytes", i)
		}
		same(t, "copies", l.take(), fmt.Sprintf("a.b reply=r [p%d q%d]", i, i))
	}

	same(t, "verdict", leaves[3].send("x", LeafMsg{}), Delivered)
	same(t, "the publishing leaf", leaves[3].take(), "")
	same(t, "another leaf", leaves[4].take(), "x")
	for _, l := range leaves[1:] {
		l.Close()
	}
	same(t, "verdict with only its own subscriptions", leaves[0].send("x", LeafMsg{}), NoReceiver)
	leaves[0].Close()
	same(t, "subscriptions after Close", a.index.Len(), int(a.own.Load()))
	same(t, "taken after Close", a.Ask("a.b", "r", nil, nil), false)
	_, err := leaves[0].Subscribe("a", "")
	same(t, "subscribing after Close", errors.Is(err, ErrLeafClosed), true)
}

func TestLeafQueueOrder(t *testing.T) {
	a := run(t, Options{NoListen: true}).Account()
	member, sub := counter(t, a, "work", "q")
	refusing := addLeaf(t, a, LeafOptions{Refuses: func(*LeafMsg) string { return "no" }}, "work q")
	long := make(chan struct{})
	slow := addLeaf(t, a, LeafOptions{Congested: func([]byte) <-chan struct{} { return long }}, "work q")
	one, other := addLeaf(t, a, LeafOptions{}, "work q"), addLeaf(t, a, LeafOptions{})
	for range 20 {
		a.Publish("work", "", nil, nil)
	}
	same(t, "the local member", member(), 20)
	other.send("work", LeafMsg{})
	other.send("work", LeafMsg{Groups: []string{"p"}})
	same(t, "messages that name no group or another", member(), 0)
	other.send("work", LeafMsg{Groups: []string{"q"}})
	other.send("work", LeafMsg{AllGroups: true})
	same(t, "messages for the group", member(), 2)
	same(t, "leaves beside a local member", one.take()+slow.take(), "")

	sub.Close()
	for range 20 {
		a.Publish("work", "", nil, nil)
		same(t, "the leaf that keeps up", one.take(), "work [q]")
	}
	one.send("work", LeafMsg{Groups: []string{"q"}})
	same(t, "the last leaf that is left", slow.take(), "work [q]")
	same(t, "the other leaves", one.take()+refusing.take(), "")
	same(t, "a push consumer's group listens", a.Listens("work", "q"), true)
}

func TestLeafVerdicts(t *testing.T) {
	o := linkedAccounts()
	o.MaxPayload = 100
	s := run(t, o)
	a, app := s.Account().Named("LINK"), s.Account().Named("APP")
	allow := []string{"new", "ask", "cmd.>", "x", "$NRG.>"}
	l := addLeaf(t, a, LeafOptions{Client: ClientInfo{User: "shop"}, Permissions: &Permissions{
		Publish: SubjectPermission{Allow: allow}, Subscribe: SubjectPermission{Allow: []string{"in.>"}, Deny: []string{"in.secret"}},
	}}, "in.>", "_PR_.ID.>")
	mapped, _ := counter(t, a, "new", "q")
	imported, _ := counter(t, app, "cmd.open", "q")
	counter(t, a, "_INBOX.>", "q")
	_, err := app.Handle("ask", Requests(func(m *Msg) { m.Respond(nil, nil) }))
	check(t, err)
	var users []string
	_, err = a.Handle("*.>", Requests(func(m *Msg) { users = append(users, m.Client.User+" "+string(m.Subject)) }))
	check(t, err)

	for _, c := range []struct {
		subj string
		m    LeafMsg
		want Verdict
	}{
		{"old", LeafMsg{}, Delivered},
		{"cmd.open", LeafMsg{}, NoReceiver},
		{"cmd.open", LeafMsg{Groups: []string{"q"}}, Delivered},
		{"ask", LeafMsg{Reply: []byte("_PR_.ID.TAG.inbox"), Request: true}, Delivered},
		{"ask", LeafMsg{}, NoReceiver},
		{"y", LeafMsg{}, DeniedSubject},
		{"$NRG.x", LeafMsg{}, DeniedSubject},
		{"x", LeafMsg{To: []byte("_INBOX.a")}, DeniedSubject},
		{"_INBOX.a", LeafMsg{Answer: true, Request: true, Data: make([]byte, 200)}, Delivered},
		{"$JS.FC.s.c.1", LeafMsg{Answer: true, Request: true}, Delivered},
		{"$JS.FC.s.c.2", LeafMsg{Answer: true}, NoReceiver},
		{"x", LeafMsg{Reply: []byte("_R_.a.b")}, DeniedReply},
		{"x", LeafMsg{Reply: []byte("_GR_.a.b.c")}, DeniedReply},
		{"x", LeafMsg{Reply: []byte("$JS.FC.s.c.1")}, DeniedReply},
		{"x", LeafMsg{Reply: []byte("$JS.ACK.D.TAG.s.c")}, NoReceiver},
		{"x", LeafMsg{Data: make([]byte, 101)}, TooLarge},
		{"", LeafMsg{}, Malformed},
		{"x 1 0\r\n", LeafMsg{To: []byte("x")}, Malformed},
		{"x", LeafMsg{To: []byte("a..b")}, Malformed},
		{"x", LeafMsg{Reply: []byte("r 0\r\n\r\nMSG")}, Malformed},
		{strings.Repeat("x", 5000), LeafMsg{}, Malformed},
	} {
		same(t, fmt.Sprintf("%.20q with reply %q", c.subj, c.m.Reply), l.send(c.subj, c.m).String(), c.want.String())
	}
	same(t, "the group behind the mapping", mapped(), 1)
	same(t, "the group behind the import", imported(), 1)
	same(t, "the answer of the imported service", l.take(), "_PR_.ID.TAG.inbox")
	same(t, "requests", users, []string{"shop $JS.FC.s.c.1"})

	for _, sub := range [][2]string{{"out", ""}, {"in.secret", ""}, {"in..", ""}, {"in.a", " key"}, {"in.a", "\tq"}, {"in.a", systemGroup}} {
		if _, err := l.Subscribe(sub[0], sub[1]); err == nil {
			t.Errorf("the leaf subscribed to %q", sub)
		}
	}
	a.Publish("in.secret", "", nil, nil)
	a.Publish("in.a", "", nil, nil)
	l.SetPermissions(&Permissions{Subscribe: SubjectPermission{Deny: []string{">"}}})
	a.Publish("in.b", "", nil, nil)
	same(t, "permitted messages", l.take(), "in.a")
}

func TestStoredAndLive(t *testing.T) {
	s := run(t, linkedAccounts())
	a, app := s.Account().Named("LINK"), s.Account().Named("APP")
	up := addLeaf(t, a, LeafOptions{Kind: Uplink{}}, ">")
	second := addLeaf(t, a, LeafOptions{Kind: Uplink{}}, "cmd.>", "alarm.>")
	exported, local := stream(t, a, "POS", "pos", true), stream(t, a, "LOG", "log", false)
	inApp := stream(t, app, "APP", "*.>", true) // this stream is added to the index after the import route, so it gets the message later
	for _, subj := range []string{"pos", "log", "other"} {
		a.Publish(subj, "r", nil, nil)
	}
	app.Publish("alarm.fire", "r", nil, nil)
	a.Publish("cmd.local", "r", nil, nil)
	same(t, "upwards", up.take(), "pos exported, log, other reply=r, alarm.fire exported, cmd.local reply=r exported") // no answer returns through a stream import
	same(t, "stored", []int{exported(), local(), inApp()}, []int{1, 1, 2})
	second.take()

	same(t, "down into an exported stream", up.send("pos", LeafMsg{}), NoReceiver)
	same(t, "down into another stream", up.send("log", LeafMsg{Exported: true}), Delivered)
	same(t, "down through an import", up.send("cmd.open", LeafMsg{}), NoReceiver)
	same(t, "stored from the hub", []int{exported(), local(), inApp()}, []int{0, 1, 0})
	same(t, "back up", up.take()+second.take(), "")
	up.send("_PR_.UP.TAG.inbox", LeafMsg{Answer: true})
	same(t, "the answer to a request that was passed back", up.take(), "_PR_.UP.TAG.inbox")

	up.Close()
	second.Close()
	edge := addLeaf(t, a, LeafOptions{})
	heard, _ := counter(t, a, "pos", "")
	edge.send("pos", LeafMsg{Exported: true})
	edge.send("cmd.x", LeafMsg{Exported: true})
	same(t, "an exported message at the hub", []int{heard(), exported(), inApp()}, []int{1, 0, 1}) // no export fills another account
	edge.send("pos", LeafMsg{})
	same(t, "another message at the hub", []int{heard(), exported()}, []int{1, 1})
	same(t, "an unstorable message", edge.send("pos", LeafMsg{Unstorable: true}), NotStored)
	same(t, "its receivers", []int{heard(), exported()}, []int{1, 0})
}

func TestLeafLeader(t *testing.T) {
	a := run(t, Options{NoListen: true}).Account()
	old, current := addLeaf(t, a, LeafOptions{}), addLeaf(t, a, LeafOptions{})
	for i, l := range []*testLeaf{current, old} {
		_, err := l.SubscribeLeader("$JS.shop.API.>", "shop", uint64(2-i))
		check(t, err)
	}
	a.Publish("$JS.shop.API.INFO", "", nil, nil)
	same(t, "old and current", []string{old.take(), current.take()}, []string{"", "$JS.shop.API.INFO"})
	current.Close()
	a.Publish("$JS.shop.API.INFO", "", nil, nil)
	same(t, "old", old.take(), "$JS.shop.API.INFO")
}

func TestLeavesAreDistinctClients(t *testing.T) {
	a := run(t, Options{NoListen: true}).Account()
	ids := map[uint64]bool{}
	_, err := a.Handle("x", Requests(func(m *Msg) { ids[m.Client.ID] = true }))
	check(t, err)
	for range 2 {
		addLeaf(t, a, LeafOptions{}).send("x", LeafMsg{Request: true})
	}
	same(t, "IDs", len(ids), 2)
}

func TestLeafCongested(t *testing.T) {
	a := run(t, Options{NoListen: true}).Account()
	short := make(chan struct{})
	l := addLeaf(t, a, LeafOptions{Congested: func([]byte) <-chan struct{} {
		select {
		case <-short:
			return nil
		default:
			return short
		}
	}}, "inbox", "jobs q", "wide.>")
	addLeaf(t, a, LeafOptions{}, "wide.exact")
	p := a.NewPublisher()
	p.Pace(nil)
	same(t, "congested", []bool{p.Congested("inbox"), p.Congested("jobs"), p.Congested("wide.exact")}, []bool{true, true, false})
	p.Publish("inbox", "", nil, make([]byte, 2*freeBytes))
	same(t, "a publisher is held back", p.HeldBack(), false)
	same(t, "sent", l.take(), "inbox")
	go close(short)
	same(t, "Await", p.Await([]byte("inbox"), nil), true)
	same(t, "congested afterwards", p.Congested("inbox"), false)
}

// A client's permissions apply to the original reply subject, however many link and gateway
// prefixes have been added to it.
func TestLinkReplyPermissions(t *testing.T) {
	s := run(t, Options{NoAuthUser: "u", Users: []User{
		{Name: "u", Password: "p", Permissions: &Permissions{Publish: SubjectPermission{Allow: []string{"_INBOX.>", "ask"}}}},
	}})
	l := addLeaf(t, s.Account(), LeafOptions{}, "_PR_.UP.>", "ask", "*.alarm.>")
	r := rawDial(t, s)
	r.send(quiet)
	for _, c := range []struct {
		subj, reply, refusal string
	}{
		{"_PR_.UP.0123456789ab._INBOX.a", "", ""},
		{"_PR_.UP.0123456789ab._GR_.c.n._PR_.X.TAG._INBOX.a", "", ""},
		{"ask", "_PR_.UP.0123456789ab._GR_.c.n._R_.a.b", ""},
		{"_PR_.UP.0123456789ab.other", "", `to "_PR_.UP.0123456789ab.other"`},
		{"_PR_.alarm.0123456789ab._INBOX.a", "", `to "_PR_.alarm.0123456789ab._INBOX.a"`},
		{"_PR_.UP.fire._INBOX.a", "", `to "_PR_.UP.fire._INBOX.a"`},
		{"_PR_.UP._INBOX.a", "", `to "_PR_.UP._INBOX.a"`},
		{"_GR_.c.n._PR_.UP.0123456789ab._INBOX.a", "", `to "_GR_.c.n._PR_.UP.0123456789ab._INBOX.a"`}, // refused: this server has no gateways, so it does not strip a leading _GR_ prefix
		{"ask", "_PR_.UP.0123456789ab.$JS.FC.x", `with Reply of "_PR_.UP.0123456789ab.$JS.FC.x"`},
	} {
		r.send(fmt.Sprintf("PUB %s %s 0\r\n\r\nPING\r\n", c.subj, c.reply))
		if c.refusal != "" {
			r.expect("-ERR 'Permissions Violation for Publish " + c.refusal + "'\r\n")
		}
		r.expect("PONG\r\n")
		same(t, c.subj+" crosses", l.take() != "", c.refusal == "")
	}
}

// The permission for an inbox does not reach subscriptions that begin with a wildcard, even if the
// publisher puts a link's prefix before the inbox.
func TestLinkReplySkipsWildcards(t *testing.T) {
	s := run(t, Options{NoAuthUser: "u", Users: []User{
		{Name: "u", Password: "p", Permissions: &Permissions{Publish: SubjectPermission{Allow: []string{"_INBOX.>", "_PR_.other.>"}}}},
	}})
	const reply = "_PR_.UP.0123456789ab._INBOX.a"
	wild := addLeaf(t, s.Account(), LeafOptions{}, "*.*.*.>", "*.UP.>", ">")
	same(t, "interest without a link", s.Account().HasInterest(reply), false)
	link := addLeaf(t, s.Account(), LeafOptions{}, "_PR_.UP.>")
	r := rawDial(t, s)
	r.send(quiet + "PUB " + reply + " 0\r\n\r\nPUB _PR_.other.a.b 0\r\n\r\nPING\r\n")
	r.expect("PONG\r\n")
	same(t, "heard by the link", link.take(), reply)
	same(t, "heard by wildcards", wild.take(), "_PR_.other.a.b")
}

func TestTraceEndsAtLeaf(t *testing.T) {
	s := run(t, Options{})
	l := addLeaf(t, s.Account(), LeafOptions{Name: "shop"}, "x")
	docs := make(chan string, 1)
	_, err := s.Account().Handle("trace", func(m *Msg) { docs <- string(m.Data) })
	check(t, err)
	r := rawDial(t, s)
	r.send("CONNECT {\"verbose\":false,\"headers\":true}\r\n")
	for only, want := range map[string]string{"true": "", "false": "x"} {
		hdr := "NATS/1.0\r\nNats-Trace-Dest: trace\r\nNats-Trace-Only: " + only + "\r\n\r\n"
		r.send(fmt.Sprintf("HPUB x %d %[1]d\r\n%s\r\n", len(hdr), hdr))
		if doc := <-docs; !strings.Contains(doc, `"kind":4,"cid":0,"name":"shop"`) {
			t.Errorf("the trace lacks the leaf: %s", doc)
		}
		same(t, "sent with Nats-Trace-Only "+only, l.take(), want)
	}
}

func TestExplain(t *testing.T) {
	s := run(t, linkedAccounts())
	a, app := s.Account().Named("LINK"), s.Account().Named("APP")
	up := addLeaf(t, a, LeafOptions{Name: "hub", Kind: Uplink{}, Refuses: func(m *LeafMsg) string {
		if string(m.Subject) == "cmd.open" {
			return "no entry"
		}
		return ""
	}}, "cmd.>", "new q")
	stored := stream(t, app, "CMD", "cmd.>", true)
	served, _ := counter(t, app, "ask", "q")
	same(t, "cmd.open", a.Explain("cmd.open"), Explanation{Exported: true, Receivers: []Receiver{
		{Kind: KindImport, Name: "APP", Account: "LINK", Subject: "cmd.>"},
		{Kind: KindStream, Name: "CMD", Account: "APP", Subject: "cmd.>", As: "cmd.open"},
		{Kind: KindLeaf, Name: "hub", Account: "LINK", Subject: "cmd.>", As: "cmd.open", Refused: "no entry"},
	}})
	x := up.Explain("cmd.close")
	same(t, "from the hub", x.Verdict, NoReceiver)
	same(t, "the stream", x.Receivers[1].Refused, refusedFromHub+", and the stream is exported")
	same(t, "the uplink", x.Receivers[2].Refused, refusedReturn)
	same(t, "old", a.Explain("old"), Explanation{MappedTo: "new", Receivers: []Receiver{
		{Kind: KindLeaf, Name: "hub", Account: "LINK", Subject: "new", As: "new", Queue: "q"},
	}})
	same(t, "ask", up.Explain("ask").Receivers, []Receiver{
		{Kind: KindImport, Name: "APP", Account: "LINK", Subject: "ask"},
		{Kind: KindHandler, Account: "APP", Subject: "ask", As: "ask", Queue: "q"},
	})
	same(t, "nowhere", a.Explain("nowhere"), Explanation{Verdict: NoReceiver})
	same(t, "invalid", a.Explain("a b").Verdict, Malformed)
	same(t, "effects", fmt.Sprint(stored(), served(), up.take()), "0 0")
}

// manyLeaves adds n leaves that resemble the edges of a hub. Each subscribes to a reply subject, a
// subject of its own and a shared broadcast subject. Each also watches one filter of its own and
// one shared filter.
func manyLeaves(tb testing.TB, a *Account, n int, send func(*LeafMsg)) {
	for i := range n {
		l := a.NewLeaf(LeafOptions{Send: send})
		tb.Cleanup(l.Close)
		for _, subj := range []string{fmt.Sprintf("_PR_.%d.>", i), fmt.Sprintf("shop%d.cmd.open", i), "news.>"} {
			_, err := l.Subscribe(subj, "")
			check(tb, err)
		}
		for _, filter := range []string{fmt.Sprintf("shop%d.alarm.>", i), "news.>"} {
			_, err := l.Watch(filter, func(Interest, bool) {})
			check(tb, err)
		}
	}
}

func TestManyLeaves(t *testing.T) {
	const n = 2000
	a := run(t, Options{NoListen: true}).Account()
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // pools keep their buffers for one collection
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before, sent := heap(), 0
	manyLeaves(t, a, n, func(m *LeafMsg) { m.Keep(); sent++ })
	each := (heap() - before) / n
	if t.Logf("%d bytes for each leaf", each); effort.Idle() && each > 6<<10 {
		t.Error("a leaf takes too much memory")
	}
	p := a.NewPublisher()
	p.Publish("news.x", "", nil, nil)
	same(t, "copies", sent, n)
	if allocs := testing.AllocsPerRun(10, func() { p.Publish("news.x", "", nil, nil) }); allocs > 3 {
		t.Errorf("a broadcast takes %v allocations", allocs)
	}
}

func BenchmarkLeaves(b *testing.B) {
	a := run(b, Options{NoListen: true}).Account()
	manyLeaves(b, a, 2000, func(m *LeafMsg) { m.Keep() })
	p, data := a.NewPublisher(), make([]byte, 128)
	for _, subj := range []string{"news.x", "shop7.cmd.open"} {
		b.Run("publish/"+subj, func(b *testing.B) {
			for b.Loop() {
				p.Publish(subj, "", nil, data)
			}
		})
	}
	for _, subj := range []string{"_INBOX.a.*", "shop7.alarm.fire", "*.alarm.>"} {
		b.Run("subscribe/"+subj, func(b *testing.B) {
			for b.Loop() {
				_, s := counter(b, a, subj, "")
				s.Close()
			}
		})
	}
}
