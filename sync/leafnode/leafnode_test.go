package leafnode

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/big"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

func TestCompression(t *testing.T) {
	for _, c := range [][4]string{ // the modes of hub and edge, as configured and as used
		{"", "", "s2_uncompressed", "s2_uncompressed"},
		{"off", "s2_best", "off", "off"},
		{"s2_fast", "off", "off", "off"},
		{"accept", "accept", "off", "off"},
		{"accept", "s2_better", "s2_better", "s2_better"},
		{"s2_auto", "accept", "s2_uncompressed", "s2_fast"},
		{"s2_best", "s2_fast", "s2_best", "s2_fast"},
	} {
		synctest.Test(t, func(t *testing.T) {
			hub := newNode(t, broker.Options{}, Options{Listener: &Listener{Compression: Compression{Mode: c[0]}}})
			r := hub.remote("")
			r.Compression.Mode = c[1]
			edge := newNode(t, broker.Options{}, Options{Remotes: []Remote{r}})
			same(t, []string{hub.Conns()[0].Compression, edge.Conns()[0].Compression}, c[2:])
			up, down, large := hub.listen("up", ""), edge.listen("down", ""), strings.Repeat("x", 100_000)
			edge.publish("up", "r", large)
			hub.publish("down", "", "hi")
			same(t, up(), []string{"up r " + large})
			same(t, down(), []string{"down hi"})
		})
	}
}

func TestLevelFollowsRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newHub(t)
		edge := newNode(t, broker.Options{}, Options{Remotes: []Remote{hub.remote("")}})
		got, c := hub.listen("a", ""), edge.list(true)[0]
		c.mu.Lock()
		c.pinged = time.Now().Add(-time.Second)
		c.mu.Unlock()
		c.onPong()
		edge.publish("a", "", "x")
		same(t, got(), []string{"a x"})
		same(t, edge.Conns()[0].Compression, CompressionBest)
	})
}

func TestLogins(t *testing.T) {
	key, err := nkeys.CreateUser(nkeys.AlgEd25519)
	must(t, err)
	public, _ := key.PublicKey()
	seed, _ := key.Seed()
	users := []broker.User{{Name: "u", Password: "p", Account: "A"}, {NKey: public}, {Name: "c", Password: "p", ConnTypes: []string{broker.ConnStandard}}}
	for _, c := range []struct {
		server            broker.Options
		own               []broker.User
		login, seed, want string
	}{
		{want: "L"},
		{own: users, login: "u:p@", want: "A"},
		{own: users, seed: string(seed), want: "L"},
		{own: users, login: "u:x@"},
		{own: users},
		{server: broker.Options{Users: users}, seed: string(seed), want: "$G"},
		{server: broker.Options{Users: users}, login: "c:p@"},
		{server: broker.Options{Users: users}, own: users[1:], login: "u:p@"},
		{server: broker.Options{AuthToken: "t"}, login: "t@", want: "L"},
	} {
		synctest.Test(t, func(t *testing.T) {
			hub := newNode(t, c.server, Options{Listener: &Listener{Users: c.own, Account: "L"}})
			r := hub.remote(c.login)
			r.NKeySeed = c.seed
			edge := newNode(t, broker.Options{}, Options{Remotes: []Remote{r}})
			if c.want == "" {
				same(t, edge.Remotes()[0].Err, `the peer reports "Authorization Violation"`)
			} else {
				same(t, edge.Conns()[0].RemoteAccount, c.want)
			}
		})
	}
}

func TestLoginEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		revoked := false
		hub := newNode(t, broker.Options{Admit: func(_ context.Context, l *broker.Login) (*broker.Admission, error) {
			if l.Name == "revoked" && revoked {
				return nil, broker.ErrRevoked
			}
			return &broker.Admission{Expires: time.Now().Add(time.Minute)}, nil
		}}, Options{Listener: &Listener{}})
		a, b := hub.join("revoked", ""), hub.join("expires", "")
		revoked = true
		hub.broker.Reconsider(broker.GlobalAccount)
		same(t, a.messages(), "[-ERR 'User Authentication Revoked' EOF]")
		same(t, b.messages(), "[]")
		time.Sleep(time.Minute)
		same(t, b.messages(), "[-ERR 'User Authentication Expired' EOF]")
	})
}

func TestTLS(t *testing.T) {
	public, private, err := ed25519.GenerateKey(nil)
	must(t, err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"hub.test"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(nil, template, template, public, private)
	must(t, err)
	cert, err := x509.ParseCertificate(der)
	must(t, err)
	pool, certs := x509.NewCertPool(), []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}
	pool.AddCert(cert)
	for _, c := range []struct {
		hub          broker.TLSOptions
		first, joins bool
	}{
		{joins: true},
		{hub: broker.TLSOptions{First: true}, first: true, joins: true},
		{hub: broker.TLSOptions{First: true, Fallback: time.Millisecond}, first: true, joins: true},
		{hub: broker.TLSOptions{First: true, Fallback: time.Millisecond}, joins: true},
		{hub: broker.TLSOptions{First: true}},
		{hub: broker.TLSOptions{Pinned: map[string]bool{"00": true}}},
	} {
		synctest.Test(t, func(t *testing.T) {
			c.hub.MapUsers = true
			hub := newNode(t, broker.Options{}, Options{Listener: &Listener{
				TLS:        &tls.Config{Certificates: certs, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert, SessionTicketsDisabled: true},
				TLSOptions: c.hub, Users: []broker.User{{Name: "hub.test"}},
			}})
			r := hub.remote("")
			r.TLS, r.TLSFirst = &tls.Config{RootCAs: pool, Certificates: certs}, c.first
			edge := newNode(t, broker.Options{}, Options{Remotes: []Remote{r}})
			time.Sleep(1500 * time.Millisecond)
			if status := edge.Remotes()[0]; status.Connected != c.joins || !c.joins && status.Err == nil {
				t.Fatalf("%+v: %+v", c, status)
			}
		})
	}
}

func TestQueueGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newHub(t)
		a, b := hub.join("a", ""), hub.join("b", "")
		a.lines()
		b.lines()
		a.say("LS+ w q 3")
		got := hub.listen("w", "q")
		a.say("LS+ w q 1", "LS+ w other 1")
		same(t, a.lines(), "[LS+ w q 1]")
		same(t, b.lines(), "[LS+ w q 1 LS+ w q 3 LS+ w q 4 LS+ w q 2 LS+ w other 1]")
		b.say("LMSG w 1", "x")
		same(t, got(), "[]")
		b.say("LMSG w + r q other 1", "x")
		same(t, got(), "[w r x]")
		same(t, a.lines(), "[LMSG w + r other 1 x]")
	})
}

func TestDenials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newNode(t, broker.Options{Domain: "hub"}, Options{Listener: &Listener{}})
		r := hub.remote("")
		r.DenyImports, r.DenyExports = []string{"in.>"}, []string{"out.>"}
		edge := newNode(t, broker.Options{}, Options{Remotes: []Remote{r}})
		atHub, atEdge := hub.listen(">", ""), edge.listen(">", "")
		for _, subj := range []string{"in.a", "out.a", "$JS.API.INFO", "$KV.b.k"} {
			hub.publish(subj, "", "")
		}
		atHub()
		same(t, atEdge(), "[out.a]")
		for _, subj := range []string{"in.a", "out.a", "$JS.API.INFO", "$KV.b.k", "$JS.hub.API.STREAM.NAMES"} {
			edge.publish(subj, "", "")
		}
		edge.publish("service", "$JS.hub.API.STREAM.DELETE.S", "")
		edge.acc.Publish("$JS.hub.API.STREAM.DELETE.S", "", nil, nil) // such as a response
		same(t, atHub(), "[in.a $JS.API.STREAM.NAMES]")
	})
}

func TestPermissions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rights := &broker.Permissions{Publish: broker.SubjectPermission{Allow: []string{"up.*"}}, Subscribe: broker.SubjectPermission{Allow: []string{"down.*"}}}
		users := []broker.User{{Name: "u", Password: "p", Permissions: rights}, {Name: "r", Password: "p", Permissions: &broker.Permissions{Responses: &broker.ResponsePermission{}}}}
		hub := newNode(t, broker.Options{Users: users}, Options{Listener: &Listener{}})
		const login = `,"user":"u","pass":"p"`
		got := hub.listen("secret", "")
		hub.listen("up.>", "")
		hub.listen("up.a", "no group\r\n")
		p := hub.join("a", login)
		same(t, p.lines(), "[LS+ up.>]")
		p.say("LS+ >")
		hub.publish("other", "", "x")
		hub.publish("_R_.a.b", "", "x")
		hub.publish("down.a", "", "x")
		p.say("LS+ other")
		same(t, p.lines(), `[LMSG down.a 1 x -ERR 'Permissions Violation for Subscription to "other"' EOF]`)
		p = hub.join("a", login)
		p.say("LMSG secret 0", "")
		same(t, p.messages(), `[-ERR 'Permissions Violation for Publish to "secret"' EOF]`)

		const schedule = "NATS/1.0\r\nNats-Schedule: @daily\r\nNats-Schedule-Target: secret\r\n\r\n"
		plans := hub.listen("up.plan", "")
		hub.join("c", login).say(fmt.Sprintf("HMSG up.plan %d %[1]d", len(schedule)), schedule)
		same(t, plans(), "[up.plan]") // as for a client, only the message's own subject needs a permission

		answers := hub.listen("_INBOX.>", "")
		p = hub.join("b", `,"user":"r","pass":"p"`)
		p.say("LS+ ask")
		hub.publish("ask", "_INBOX.1", "")
		p.say("LMSG _INBOX.1 1", "a", "LMSG _INBOX.1 1", "b", "LMSG _INBOX.2 0", "", "LMSG secret 0", "")
		same(t, answers(), "[_INBOX.1 a]")
		same(t, got(), "[]")

		q := hub.join("a", login)
		users = slices.Clone(users)
		users[0].Permissions = nil
		must(t, hub.broker.Reload(broker.Options{Users: users}))
		must(t, hub.Reload(Options{Listener: &Listener{}}))
		same(t, q.messages(), "[EOF]")
		same(t, len(hub.Conns()), 1)
	})
}

func TestRepliesOverLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const link = "_PR_.AAAAAAAAAAAAAAAA.TTTTTTTTTTTT."
		user := func(name string, p broker.SubjectPermission) broker.User {
			return broker.User{Name: name, Password: "p", Permissions: &broker.Permissions{Publish: p}}
		}
		hub := newNode(t, broker.Options{Users: []broker.User{
			user("narrow", broker.SubjectPermission{Allow: []string{"up.>"}}),
			user("denied", broker.SubjectPermission{Deny: []string{"secret.>"}}),
			user("answers", broker.SubjectPermission{Allow: []string{"_PR_.>"}, Deny: []string{"secret.>"}}),
		}}, Options{Listener: &Listener{}})
		got := hub.listen("_PR_.>", "")
		for _, c := range []struct {
			user, subj string
			arrivals   int
		}{
			{"narrow", link + "up.a", 1},
			{"narrow", "_PR_.UP.TTTTTTTTTTTT.up.a", 1},
			{"narrow", link + "other", 0},
			{"narrow", "_PR_.secret.a.up.a", 0}, // an ordinary subject, which "*.secret.>" matches
			{"narrow", "_PR_.aaaaaaaaaaaaaaaa.TTTTTTTTTTTT.up.a", 0},
			{"narrow", "_PR_.UP.short.up.a", 0},
			{"denied", link + "other", 1},
			{"denied", link + "secret.a", 0},
			{"denied", link + link + "secret.a", 0},
			{"answers", link + "other", 1},
			{"answers", link + "secret.a", 0},
		} {
			hub.join("a", fmt.Sprintf(`,"user":%q,"pass":"p"`, c.user)).say("LMSG "+c.subj+" 0", "")
			if arrived := got(); len(arrived) != c.arrivals {
				t.Errorf("%+v: got %q", c, arrived)
			}
		}
	})
}

func TestAcknowledgements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ack = "$JS.ACK.S.C.1.2.3.4.5"
		hub := newHub(t)
		acks, inbox := hub.listen("$JS.ACK.>", ""), hub.listen("in", "")
		p := hub.join("a", `,"domain":"d"`)
		same(t, p.lines(), "[LS+ in]")

		p.say("LS+ >")
		pub := hub.acc.NewPublisher()
		pub.Deliver("out", "orders.new", []byte(ack), nil, nil)
		hub.publish(ack, "", "")
		acks()
		const marked = "$JS.ACK.S.C.01.2.3.4.5"
		same(t, p.lines(), "[LS+ $JS.ACK.S.C.*.*.*.*.* LMSG out "+marked+"@orders.new 0]")

		p = hub.join("a", `,"domain":"d"`)
		if lines := p.lines(); !slices.Contains(lines, "LS+ $JS.ACK.S.C.*.*.*.*.*") {
			t.Errorf("a new connection does not ask for acknowledgements: %q", lines)
		}
		p.say("LMSG "+ack+" 8", "imported", "LMSG "+marked+" 3", "our")
		same(t, acks(), []string{marked + " imported", marked + " our"})

		for _, theirs := range []string{ack, "$JS.ACK._.H.S.C.1.2.3.4.5"} {
			p.say("LMSG in "+theirs+"@orders.a@b 0", "")
			shown, reply, _ := strings.Cut(inbox()[0], " ")
			if shown != "orders.a@b" || !hasPrefix(reply, "$JS.ACK.d.") {
				t.Fatalf("delivered as %s with the reply %s", shown, reply)
			}
			hub.publish(reply, "", "")
			same(t, p.messages(), []string{"LMSG " + theirs + " 0"})
		}

		acks()
		p.say("LS+ out", "LS+ $JS.ACK.S.C.*.*.*.*.*") // the peer has a consumer of the same name
		p.say("LMSG "+ack+" 5", "their")
		same(t, hub.Stats().Dropped, Drops{causeForeignAck: 1})
		pub.Deliver("out", "a", []byte(ack), nil, nil)
		long, _, _ := strings.Cut(strings.Fields(p.messages()[0])[2], "@")
		p.say("LMSG "+long+" 0", "")
		same(t, []any{isShortAck(long), acks()}, []any{false, []string{ack}})

		old := hub.join("old", `,"version":"2.10.27"`)
		old.say("LS+ mirror")
		p.say("LMSG mirror "+ack+"@a 0", "")
		same(t, old.messages(), "[LMSG mirror $JS.ACK.S.C.001.2.3.4.5@a 0]")
		old.say("LMSG $JS.ACK.S.C.001.2.3.4.5 0", "")
		same(t, p.messages(), []string{"LMSG " + ack + " 0"})
	})
}

func TestGatewayReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newHub(t)
		hub.broker.SetGateways(func([]byte) broker.Gateway { return nil })
		requests, answers, p := hub.listen("here", ""), hub.listen("_INBOX.1", ""), hub.join("a", "")
		p.say("LS+ there", "LMSG here _GR_.aaaaaa.bbbbbb._INBOX.2 0", "")
		_, reply, _ := strings.Cut(requests()[0], " ")
		same(t, string(broker.InnerReply([]byte(reply))), "_INBOX.2")
		hub.publish(reply, "", "")
		same(t, p.messages(), "[LMSG _GR_.aaaaaa.bbbbbb._INBOX.2 0]")

		hub.publish("there", "_GR_.east.n1._INBOX.1", "")
		lines := p.lines()
		reply = strings.Fields(lines[1])[2]
		same(t, []string{lines[0], reply[19:]}, "[LS+ _GR_.> _INBOX.1]")
		target, _ := hub.list(true)[0].targetHere([]byte(reply))
		same(t, string(target), "_GR_.east.n1._INBOX.1")
		p.say("LMSG "+reply+" 1", "x")
		same(t, answers(), "[_INBOX.1 x]")
	})
}

func TestLeafCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newNode(t, broker.Options{Cluster: "hub"}, Options{Listener: &Listener{}})
		a, b, other := hub.join("a", `,"cluster":"c"`), hub.join("b", `,"cluster":"c"`), hub.join("o", "")
		isolated := hub.join("i", `,"isolate":true`)
		for _, p := range []*peer{a, b, other, isolated} {
			p.lines()
		}
		b.say("LS+ x")
		same(t, [][]string{a.lines(), other.lines(), isolated.lines()}, "[[] [LS+ x] []]")
		a.say("LMSG x 1", "a")
		other.say("LMSG x 1", "o")
		same(t, b.lines(), "[LMSG x 1 o]")
		hub.join("b", `,"cluster":"c"`)
		same(t, b.messages(), "[-ERR 'Duplicate Remote LeafNode Connection' EOF]")
		same(t, hub.join("s", `,"cluster":"hub"`).lines(), "[-ERR 'remote leafnode has same cluster name' EOF]")
	})
}

func TestLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		account := broker.AccountOptions{
			MaxLeafs: 1, MaxSubs: 1,
			Name: "A",
		}
		claims := 0
		hub := newNode(t, broker.Options{Accounts: []broker.AccountOptions{account}}, Options{
			Listener: &Listener{Account: "A", MinVersion: "2.11.0"},
			Claim: func(_ context.Context, c Info) (func(), error) {
				switch c.Name {
				case "taken":
					return nil, errors.New("another node has it")
				case "surplus":
					return nil, ErrAccountFull
				}
				claims++
				return func() { claims-- }, nil
			},
		})
		const version = `,"version":"2.12.1"`
		same(t, hub.join("a", `,"version":"2.9.30"`).lines(), `[-ERR 'connection rejected since minimum version required is "2.11.0"' EOF]`)
		same(t, hub.join("taken", version).lines(), "[-ERR 'Duplicate Remote LeafNode Connection' EOF]")
		same(t, hub.join("surplus", version).lines(), "[-ERR 'maximum account active connections exceeded' EOF]")
		hub.join("a", version)
		p := hub.join("a", version)
		same(t, hub.join("b", version).lines(), "[-ERR 'maximum account active connections exceeded' EOF]")
		same(t, claims, 1)
		p.say("LS+ a", "LS+ b")
		same(t, p.messages(), "[-ERR 'maximum subscriptions exceeded']")
		same(t, []any{hub.Subjects(hub.Conns()[0].ID), hub.TooManySubsWith()}, "[[a] a]")
		p.say("-ERR 'maximum subscriptions exceeded'", "PING")
		same(t, p.messages(), "[PONG]")
		p.say("-ERR 'Stale Connection'")
		same(t, claims, 0)
	})
}

func TestLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newHub(t), newHub(t)
		must(t, b.Reload(Options{Listener: &Listener{}, Remotes: []Remote{a.remote("")}}))
		synctest.Wait()
		c := newNode(t, broker.Options{}, Options{Remotes: []Remote{a.remote(""), b.remote("")}})
		total := func() uint64 { return a.Stats().Total + b.Stats().Total }
		time.Sleep(10 * time.Second)
		if loops := a.Stats().Loops + b.Stats().Loops + c.Stats().Loops; loops == 0 || len(a.Conns())+len(b.Conns())+len(c.Conns()) == 6 {
			t.Fatalf("the loop stays; detected %d times", loops)
		}
		before := total()
		time.Sleep(15 * time.Second)
		same(t, total(), before)
	})
}

func TestReloadOfRemotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newHub(t)
		kept, changed := hub.remote(""), hub.remote("")
		changed.Account = "A"
		edge := newNode(t, broker.Options{}, Options{Remotes: []Remote{kept, changed}})
		changed.DenyImports = []string{"x"}
		must(t, edge.Reload(Options{Remotes: []Remote{changed, kept}}))
		synctest.Wait()
		same(t, []any{len(edge.Conns()), edge.Stats().Total}, "[2 3]")
		hub.Kick(hub.Conns()[0].ID)
		time.Sleep(2 * time.Second)
		same(t, []any{len(edge.Conns()), edge.Stats().Total}, "[2 4]")
	})
}

func TestBadPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newHub(t)
		for input, want := range map[string]*wire.Error{
			"LS+ a":                               wire.ErrAuthorization,
			"LMSG a 5":                            wire.ErrMaxPayload,
			"CONNECT {":                           wire.ErrParser,
			"CONNECT {}\r\nCONNECT {}":            wire.ErrProtocol,
			"CONNECT {}\r\nLMSG a 2000000":        wire.ErrMaxPayload,
			"INFO " + strings.Repeat(" ", 70_000): wire.ErrMaxControlLine,
		} {
			p := hub.open()
			p.say(input)
			same(t, p.messages(), fmt.Sprintf("[-ERR '%s' EOF]", want))
		}
		p := hub.join("odd", "")
		p.say("LS+ a..b", "LS+ a _sys_ 1", "LS+ w q 2000000000", "LS+ $LDS..")
		for _, subj := range []string{"$JS.ACK.", "$JS.ACK.@", "$JS.ACK.......0@", "_GR_.", "_GR_.aaaaaa.bbbbbb..", "_PR_....", "$JS.FC.", "."} {
			p.say(fmt.Sprintf("LMSG %s %s 0", subj, subj), "", "LMSG a "+subj+" 0", "")
		}
		same(t, hub.Subjects(hub.Conns()[0].ID), "[w]")

		silent := hub.open()
		time.Sleep(broker.DefaultAuthTimeout)
		same(t, silent.lines(), "[-ERR 'Authentication Timeout' EOF]")
		time.Sleep(3 * broker.DefaultPingInterval)
		same(t, p.messages(), "[-ERR 'Stale Connection' EOF]")
	})
}

// A stored message can exceed max_payload by the headers that servers have added.
func TestNoMessageExceedsWhatAPeerTakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newNode(t, broker.Options{MaxPayload: 4}, Options{Listener: &Listener{}})
		hub.join("other", `,"server_id":"N1"`).say("-ERR 'Maximum Payload Violation'")
		same(t, hub.TooLargeFor(), "other")
		time.Sleep(incidentLifetime)
		other, generous := hub.join("other", `,"server_id":"N1"`), hub.join("generous", "")
		other.say("LS+ a")
		generous.say("LS+ a")
		hub.publish("a", "", "12345")
		hub.publish("a", "", "1234")
		same(t, other.messages(), "[LMSG a 4 1234]")
		same(t, generous.messages(), "[LMSG a 5 12345 LMSG a 4 1234]")
		same(t, []any{hub.Stats().Dropped[causeTooLarge], hub.TooLargeFor()}, "[1 other]")
		time.Sleep(incidentLifetime)
		same(t, hub.TooLargeFor(), "")
	})
}

func TestSlowPeer(t *testing.T) {
	for _, messages := range []int{30, 200} { // ends by write_deadline, and by max_pending
		synctest.Test(t, func(t *testing.T) {
			hub := newNode(t, broker.Options{MaxPayload: 1000, MaxPending: 100_000}, Options{Listener: &Listener{}})
			conn := hub.dial()
			go func() { _, _ = io.WriteString(conn, "CONNECT {}\r\nLS+ a\r\n") }()
			_, err := conn.Read(make([]byte, 4096)) // only the first INFO
			must(t, err)
			synctest.Wait()
			for range messages {
				hub.publish("a", "", strings.Repeat("x", 1000))
			}
			time.Sleep(time.Second)
			same(t, hub.acc.NewPublisher().Congested("a"), messages == 30)
			time.Sleep(broker.DefaultWriteDeadline)
			same(t, []any{hub.Stats().Slow, len(hub.Conns())}, "[1 0]")
			if st := hub.Stats(); st.OutMsgs < 30 || st.Dropped[causeClosed] != st.OutMsgs || hub.LostFor() == "" {
				t.Errorf("%d of %d unread messages count as dropped", st.Dropped[causeClosed], st.OutMsgs)
			}
		})
	}
}
