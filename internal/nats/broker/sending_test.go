package broker

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"petiole/internal/nats/broker/sender"
)

func TestSenderHeadersNameOnlyVerifiedUsers(t *testing.T) {
	pair, err := nkeys.CreateUser(nkeys.AlgEd25519)
	check(t, err)
	key, _ := pair.PublicKey()
	users := []User{{Name: "Jörg", Password: "p"}, {NKey: key}, {Name: "CN=panel"}}
	ca := newAuthority(t)
	mutual := ca.server(t)
	mutual.ClientAuth = tls.RequireAndVerifyClientCert
	panel := &tls.Config{RootCAs: ca.pool, Certificates: []tls.Certificate{ca.issue(t, x509.Certificate{Subject: pkix.Name{CommonName: "panel"}})}}
	long := strings.Repeat("x", 127)
	for name, c := range map[string]struct {
		server       Options
		login        nats.Option
		user, client string
	}{
		"password":     {Options{Users: users, NoAuthUser: "Jörg"}, nats.UserInfo("Jörg", "p"), "J%C3%B6rg", ""},
		"nkey":         {Options{Users: users}, nats.Nkey(key, pair.Sign), key, ""},
		"certificate":  {Options{Users: users, TLS: mutual, TLSOptions: TLSOptions{MapUsers: true}}, nats.Secure(panel), "CN=panel", ""},
		"token":        {Options{AuthToken: "t"}, nats.Token("t"), "", ""},
		"mere claim":   {Options{}, nats.UserInfo("boss", "x"), "", ""},
		"no_auth_user": {Options{Users: users, NoAuthUser: "Jörg"}, nats.Name("a\r\nb: 1%"), "", "a%0D%0Ab: 1%25"},
		"guest":        {Options{Users: users, Guests: true}, nats.Name(long + "yz"), "", long + "y"},
		"long name":    {Options{}, nats.Name(long + "ö"), "", long},
	} {
		c.server.SenderHeaders = true
		nc := dial(t, run(t, c.server), c.login)
		sub := subscribe(t, nc, "a")
		check(t, nc.Publish("a", nil))
		h := next(t, sub).Header
		same(t, name, []string{h.Get(sender.HeaderUser), h.Get(sender.HeaderClient)}, []string{c.user, c.client})
		same(t, name+": headers", len(h), min(len(c.user+c.client), 1))
	}
}

func TestForgedSendersAreStripped(t *testing.T) {
	const first, stamp, own = "NATS/1.0\r\n", "Nats-Sender-Client: c\r\n", "A: 1\r\n\r\n"
	synctest.Test(t, func(t *testing.T) {
		s, headers := unstarted(t, Options{}), make(chan string, 1)
		_, err := s.Account().Handle(">", func(m *Msg) { headers <- string(m.Header) })
		check(t, err)
		r := in(t, s)
		r.send(`CONNECT {"verbose":false,"headers":true,"name":"c"}` + "\r\n")
		publish := func(subj, header string) string {
			r.send(fmt.Sprintf("HPUB %s %d %[2]d\r\n%s\r\n", subj, len(header), header))
			return <-headers
		}
		same(t, "without the setting", publish("a", first+"Nats-Sender-User: boss\r\n"+own), first+"Nats-Sender-User: boss\r\n"+own)
		check(t, s.Reload(Options{SenderHeaders: true, MaxPayload: 100}))
		leaves := []*testLeaf{addLeaf(t, s.Account(), LeafOptions{}), addLeaf(t, s.Account(), LeafOptions{Kind: Uplink{}}), addLeaf(t, s.Account(), LeafOptions{Kind: &LeafNode{}})}
		for _, line := range []string{"Nats-Sender-User: boss", " nats-SENDER-x : boss", "B: 1\rNats-Sender-User: boss", "Nmqtt-Prop: %4Eats-Sender-User=boss"} {
			forged := first + line + "\r\n" + own
			same(t, line, publish("a", forged), first+stamp+own)
			same(t, line+" to an inbox", publish("_INBOX.a", forged), first+own)
			same(t, line+" to a bucket", publish("$KV.a.b", forged), first+own)
			for _, l := range leaves {
				l.send("a", LeafMsg{Header: []byte(forged)})
				same(t, line+" from a leaf", <-headers, first+own)
			}
		}
		same(t, "an early end", publish("a", first+"\r\n"+own), first+stamp+"\r\n"+own)

		fits := 100 - len(first+stamp+"\r\n")
		r.send(publication("a", fits) + publication("a", fits+1))
		r.expect("-ERR 'Maximum Payload Violation'\r\n")
		same(t, "the message that fits", <-headers, first+stamp+"\r\n")
	})
}

func publication(subj string, size int) string {
	return fmt.Sprintf("PUB %s %d\r\n%s\r\n", subj, size, strings.Repeat("x", size))
}

// seconds returns a publication that costs n seconds of the rate in limitedUsers.
func seconds(subj string, n int) string { return publication(subj, 100*n-len(subj)-64) }

func limitedUsers() Options {
	o := Options{SystemAccount: "SYS", PingInterval: time.Hour, PublishLimits: sender.Limits{Default: 100, Users: map[string]int64{"free": 0}}}
	for name, account := range map[string]string{"a": "", "b": "", "c": "", "free": "", "sys": "SYS"} {
		o.Users = append(o.Users, User{Name: name, Password: "p", Account: account})
	}
	return o
}

func inAs(t *testing.T, s *Server, user string) *raw {
	r := in(t, s)
	r.send(fmt.Sprintf(`CONNECT {"verbose":false,"user":%q,"pass":"p","name":"of %[1]s"}`+"\r\n", user))
	return r
}

// takes returns how long the server takes for the input.
func (r *raw) takes(input string) time.Duration {
	began := time.Now()
	r.send(input + "PING\r\n")
	r.expect("PONG\r\n")
	return time.Since(began).Round(time.Millisecond)
}

func TestPublishLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := unstarted(t, limitedUsers())
		a := inAs(t, s, "a")
		same(t, "a minute's worth", a.takes(strings.Repeat(seconds("x", 1), 60)), 0)
		same(t, "more", a.takes(strings.Repeat(seconds("x", 1), 3)), 3*time.Second)
		same(t, "acknowledgements", a.takes(publication("$JS.ACK.S.C.1.1.1.1.0", 4)+publication("$JS.FC.S.C.x", 0)), 0)
		check(t, a.conn.Close())
		check(t, s.Reload(limitedUsers()))
		same(t, "after a reconnection and a reload", inAs(t, s, "a").takes(seconds("x", 2)), 2*time.Second)
		same(t, "another user", inAs(t, s, "b").takes(seconds("x", 60)), 0)
		same(t, "a user without a limit", inAs(t, s, "free").takes(seconds("x", 100)), 0)
		same(t, "the system account", inAs(t, s, "sys").takes(seconds("x", 61)), 0)
		same(t, "the largest", fmt.Sprint(s.LargestSenders(3)), "[{$G free of free pipe {1 9935 0s}} {$G a of a pipe {66 2344 5s}} {SYS sys of sys pipe {1 6035 0s}}]")
		same(t, "more than the bucket", inAs(t, s, "c").takes(seconds("x", 150)), 90*time.Second)
		same(t, "senders of the last minute", len(s.LargestSenders(3)), 1)
	})
}

func TestBucketsOfAnonymousClients(t *testing.T) {
	set := &settings{PublishLimits: sender.Limits{Default: 1, Users: map[string]int64{"u": 2}}}
	for want, info := range map[sender.Limit]ClientInfo{
		{Account: "A", User: "u", Rate: 2}:            {Admission: &Admission{User: &User{Name: "u"}}},
		{Account: "A", User: "u", IP: "::1", Rate: 2}: {Admission: &Admission{User: &User{Name: "u"}}, anonymous: true},
		{Account: "A", IP: "::1", Rate: 1}:            {Admission: &Admission{}, User: "u"},
		{Account: "B", IP: "::1", Rate: 1}:            {Admission: &Admission{User: &User{Name: "u"}, Nameless: true}, Account: "B"},
	} {
		info.Account, info.IP = cmp.Or(info.Account, "A"), "::1"
		same(t, "bucket", (&sending{set: set, info: &info}).limit(), want)
	}
}

func TestPausedConnectionsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := unstarted(t, limitedUsers())
		flooder, began := inAs(t, s, "a"), time.Now()
		flooder.send(seconds("x", 60) + "PING\r\n" + strings.Repeat(seconds("x", 2), 20))
		flooder.expect("PONG\r\n")
		same(t, "the flush before the pause", time.Since(began), 0)
		synctest.Wait()
		same(t, "the other connection", inAs(t, s, "a").takes(seconds("x", 1)), 3*time.Second)
	})
}

func TestWhatEndsAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := Options{MaxConn: 4, PingInterval: time.Second, WriteDeadline: time.Hour, WebSocket: &WebSocketOptions{}, PublishLimits: sender.Limits{Default: 1}}
		s := unstarted(t, o)
		arrived, _ := counter(t, s.Account(), "x", "")
		in(t, s).send(quiet + publication("x", 1000))
		synctest.Wait()
		pipeWebSocket(t, s, "/").send(wsFrame(0x82, quiet+publication("x", 1)))
		synctest.Wait()
		surplus := in(t, s)
		surplus.send(quiet + publication("x", 1))
		surplus.expect("-ERR 'maximum connections exceeded'\r\n")

		time.Sleep(5*time.Minute - time.Second)
		same(t, "early conditions", len(s.Throttled(5*time.Minute)), 0)
		time.Sleep(time.Second)
		same(t, "conditions", len(s.Throttled(5*time.Minute)), 1)
		same(t, "connections after many pings", s.Stats().Connections, 2)
		s.client(1).disconnect(ErrKicked)
		synctest.Wait()
		same(t, "connections after a close", s.Stats().Connections, 1)
		same(t, "messages before the reload", arrived(), 0)
		o.PublishLimits.Default = 0
		check(t, s.Reload(o))
		synctest.Wait()
		same(t, "messages after the reload", arrived(), 1)
		same(t, "conditions after the reload", len(s.Throttled(5*time.Minute)), 0)
	})
}
