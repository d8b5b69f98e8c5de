//go:build !windows

package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/optest"
	"petiole/internal/testkit/testwait"
	"petiole/node/ops/admin"
)

const mqttBlock = "\nmqtt { listen: \"127.0.0.1:-1\", js_api_timeout: \"1h\" }\n"

// device connects with a session that never expires.
func device(t *testing.T, n *Node, id, user, password string) *mqtttest.Client {
	t.Helper()
	return connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{
		ClientID: id, Username: user, Password: password, Resume: true, Properties: mqtttest.Int(packet.SessionExpiry, mqttsession.Never),
	})
}

// leaveSession leaves a session that subscribes to cmd/#.
func leaveSession(t *testing.T, n *Node, id, user, password string) {
	t.Helper()
	c := device(t, n, id, user, password)
	c.Subscribe("cmd/#", 1)
	c.Disconnect()
	testwait.Until(t, "the end of the connection", func() bool {
		list, _ := n.listSessions(t.Context(), "")
		return !slices.ContainsFunc(list, func(s admin.Session) bool { return s.ClientID == id && s.Connected })
	})
}

// wake checks the payloads that wait for c. It has publisher mark their end, on the given topic.
func wake(t *testing.T, c, publisher *mqtttest.Client, topic, want string) {
	t.Helper()
	publisher.Publish(mqtttest.Message{Topic: topic, Payload: "end", QoS: 1})
	var got []string
	for m := c.Receive(); m.Payload != "end"; m = c.Receive() {
		got = append(got, m.Payload)
	}
	if strings.Join(got, " ") != want {
		t.Errorf("the session has %q, want %q", got, want)
	}
	c.Disconnect()
}

// queued returns the number of messages that wait for a client.
func queued(t *testing.T, n *Node, id string) int {
	t.Helper()
	list, err := n.listSessions(t.Context(), "")
	i := slices.IndexFunc(list, func(s admin.Session) bool { return s.ClientID == id })
	if err != nil || i < 0 {
		t.Fatalf("the sessions are %v: %v", list, err)
	}
	return list[i].Queued
}

// awaitExpiry publishes until the session of a client whose login ends at the given time takes no more.
func awaitExpiry(t *testing.T, n *Node, publisher *mqtttest.Client, id string, end time.Time) {
	t.Helper()
	time.Sleep(time.Until(end))
	testwait.Until(t, "the end of queueing", func() bool {
		before := queued(t, n, id)
		publisher.Publish(mqtttest.Message{Topic: "cmd/probe", Payload: "probe", QoS: 1})
		return queued(t, n, id) == before
	})
}

func bearer(c *jwt.UserClaims) { c.BearerToken = true }

func withStreams(c *jwt.AccountClaims) { c.Limits.DiskStorage, c.Limits.Streams = -1, -1 }

// operatorConf returns a configuration whose accounts survive a restart. The first is the system account.
func operatorConf(t *testing.T, op *optest.Operator, accounts ...*optest.Account) string {
	conf := fmt.Sprintf(`listen: "127.0.0.1:-1", operator: %s, system_account: %s, jetstream { store_dir: %q }, resolver { type: full, dir: %q }
		authorization { timeout: "1h" }, resolver_preload {`, op.JWT, accounts[0].Key, t.TempDir(), t.TempDir())
	for _, a := range accounts {
		conf += fmt.Sprintf("\n%s: %s", a.Key, a.JWT)
	}
	return conf + "\n}" + mqttBlock
}

// push changes an account as nsc does.
func push(t *testing.T, n *Node, sys, a *optest.Account, edit func(*jwt.AccountClaims)) {
	t.Helper()
	nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserCredentials(sys.User("admin").Creds()), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if m, err := nc.Request("$SYS.REQ.CLAIMS.UPDATE", []byte(a.Edit(edit)), testwait.Patience); err != nil || !strings.Contains(string(m.Data), "jwt updated") {
		t.Fatalf("the push: %v, %v", m, err)
	}
}

func TestAbsentSessionFollowsItsJWT(t *testing.T) {
	t.Parallel()
	op := optest.NewOperator(t)
	sys, app := op.Account("SYS"), op.Account("APP", withStreams)
	conf, ops, dev, other := operatorConf(t, op, sys, app), app.User("ops", bearer), app.User("dev", bearer), app.User("other", bearer)
	t.Run("pushes", func(t *testing.T) {
		n, _, _ := startNode(t, conf)
		leaveSession(t, n, "dev", "x", dev.JWT)
		leaveSession(t, n, "other", "x", other.JWT)
		publisher := device(t, n, "ops", "x", ops.JWT)
		for _, step := range []struct {
			name string
			edit func(*jwt.AccountClaims)
		}{
			{"before", func(*jwt.AccountClaims) {}},
			{"revoked", func(c *jwt.AccountClaims) { c.Revoke(dev.Key) }},
			{"restored", func(c *jwt.AccountClaims) { c.ClearRevocation(dev.Key) }},
			{"denied", func(c *jwt.AccountClaims) { c.DefaultPermissions.Sub.Deny.Add("cmd.denied") }},
			{"permitted", func(c *jwt.AccountClaims) { c.DefaultPermissions.Sub.Deny = nil }},
		} {
			push(t, n, sys, app, step.edit)
			publisher.Publish(mqtttest.Message{Topic: "cmd/" + step.name, Payload: step.name, QoS: 1})
		}
		wake(t, device(t, n, "other", "x", other.JWT), publisher, "cmd/end", "before revoked restored permitted")
		wake(t, device(t, n, "dev", "x", dev.JWT), publisher, "cmd/end", "before restored permitted")
	})
	t.Run("after a restart", func(t *testing.T) {
		n, _, _ := startNode(t, conf)
		before := queued(t, n, "other")
		push(t, n, sys, app, func(c *jwt.AccountClaims) { c.Revoke(other.Key) })
		device(t, n, "ops", "x", ops.JWT).Publish(mqtttest.Message{Topic: "cmd/a", QoS: 1})
		if after := queued(t, n, "other"); after != before {
			t.Errorf("the revoked user's session has %d messages, and had %d", after, before)
		}
	})
}

// shortLogin returns the end of a login that lasts long enough for one connection. If the machine is too slow for
// that, the client is refused, and the next attempt is longer.
func shortLogin(t *testing.T, n *Node, user string, password func(end time.Time) string) time.Time {
	for life := 2 * time.Second; life < testwait.Patience; life *= 2 {
		end := time.Now().Add(life).Truncate(time.Second)
		c := dialMQTT(t, n, broker.ConnMQTT)
		connect := mqtttest.Connect{ClientID: "dev", Username: user, Password: password(end), Resume: true, Properties: mqtttest.Int(packet.SessionExpiry, 3600)}
		c.Send(connect.Encode(packet.V5), mqtttest.Subscribe(packet.V5, 1, nil, mqtttest.Filter{Filter: "cmd/#", Options: 1}), mqtttest.Disconnect(packet.Success, nil))
		if slices.ContainsFunc(c.Closed(), func(p mqtttest.Packet) bool { return p.Type == packet.Suback }) {
			return end
		}
	}
	t.Fatal("no login has lasted")
	return time.Time{}
}

func TestAbsentSessionEndsWithItsJWT(t *testing.T) {
	t.Parallel()
	op := optest.NewOperator(t)
	sys, app := op.Account("SYS"), op.Account("APP", withStreams)
	n, _, _ := startNode(t, operatorConf(t, op, sys, app))
	publisher, key := device(t, n, "ops", "x", app.User("ops", bearer).JWT), app.User("dev").Key
	sign := func(end time.Time) string {
		return app.User("dev", bearer, optest.Expires(end), func(c *jwt.UserClaims) { c.Subject = key }).JWT
	}
	awaitExpiry(t, n, publisher, "dev", shortLogin(t, n, "x", sign))
	probes := strings.TrimSpace(strings.Repeat("probe ", queued(t, n, "dev")))
	publisher.Publish(mqtttest.Message{Topic: "cmd/a", Payload: "expired", QoS: 1})
	wake(t, device(t, n, "dev", "x", sign(time.Now().Add(time.Hour))), publisher, "cmd/end", probes)
}

func TestAbsentSessionEndsWithItsCallout(t *testing.T) {
	t.Parallel()
	d := newAuthService(t)
	d.decide = func(said *jwt.AuthorizationRequestClaims, user *jwt.UserClaims) string {
		user.Audience = "APP"
		user.Pub.Allow.Add("cmd.>")
		_, _ = fmt.Sscan(said.ConnectOptions.Password, &user.Expires) // other passwords do not expire
		return ""
	}
	conf := strings.Replace(d.conf(""), "APP {", "APP { jetstream: enabled,", 1)
	n, _, _ := startNode(t, fmt.Sprintf("%s jetstream { store_dir: %q } %s", conf, t.TempDir(), mqttBlock))
	d.serve(n)
	publisher := device(t, n, "ops", "ops", "p")
	awaitExpiry(t, n, publisher, "dev", shortLogin(t, n, "dev", func(end time.Time) string { return fmt.Sprint(end.Unix()) }))
	probes := strings.TrimSpace(strings.Repeat("probe ", queued(t, n, "dev")))
	publisher.Publish(mqtttest.Message{Topic: "cmd/a", Payload: "expired", QoS: 1})
	wake(t, device(t, n, "dev", "dev", "p"), publisher, "cmd/end", probes)
}

// The client presents a JWT of the service's account, and the service places it in another one.
func TestAbsentSessionFollowsTheJWTBeforeItsCallout(t *testing.T) {
	t.Parallel()
	op, d := optest.NewOperator(t), newAuthService(t)
	sys, app, auth := op.Account("SYS"), op.Account("APP", withStreams), op.Account("AUTH")
	service, dev := auth.User("doorman"), auth.User("dev", bearer)
	auth.Edit(func(c *jwt.AccountClaims) {
		c.Authorization = jwt.ExternalAuthorization{AuthUsers: jwt.StringList{service.Key}, AllowedAccounts: jwt.StringList{app.Key}}
	})
	d.key, d.signers = auth.Pair, map[string]nkeys.KeyPair{"APP": app.Pair}
	n, _, _ := startNode(t, operatorConf(t, op, sys, app, auth))
	d.serve(n, nats.UserCredentials(service.Creds()))
	leaveSession(t, n, "dev", "APP.dev", dev.JWT)
	publisher := device(t, n, "ops", "x", app.User("ops", bearer).JWT)
	publisher.Publish(mqtttest.Message{Topic: "cmd/a", Payload: "before", QoS: 1})
	push(t, n, sys, auth, func(c *jwt.AccountClaims) { c.Revoke(dev.Key) })
	publisher.Publish(mqtttest.Message{Topic: "cmd/a", Payload: "revoked", QoS: 1})
	wake(t, device(t, n, "dev", "APP.dev", auth.User("new", bearer).JWT), publisher, "cmd/end", "before")
}

// An auth callout does not decide the logins of an account outside its allowed_accounts.
func TestAbsentSessionOfListedUserBesideACallout(t *testing.T) {
	t.Parallel()
	d, dir := newAuthService(t), t.TempDir()
	conf := func(users string) string {
		text := strings.Replace(d.conf(", allowed_accounts: [BIG]"), "BIG {", "OWN { jetstream: enabled, users: [{user: ops, password: p}"+users+"] }\nBIG {", 1)
		return fmt.Sprintf("%s jetstream { store_dir: %q } %s", text, dir, mqttBlock)
	}
	const dev = ", {user: dev, password: p}"
	n, load, _ := startNode(t, conf(dev))
	leaveSession(t, n, "dev", "dev", "p")
	publisher := device(t, n, "ops", "ops", "p")
	for _, step := range [][2]string{{"removed", ""}, {"restored", dev}} {
		next, err := load(conf(step[1]))
		if err == nil {
			_, err = n.Reload(next)
		}
		if err != nil {
			t.Fatal(err)
		}
		publisher.Publish(mqtttest.Message{Topic: "cmd/a", Payload: step[0], QoS: 1})
	}
	wake(t, device(t, n, "dev", "dev", "p"), publisher, "cmd/end", "restored")
}
