package natscli

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/optest"
	"petiole/test/faults/rig"
)

// operated is a cluster in operator mode.
type operated struct {
	*rig.Cluster
	t     *testing.T
	admin *optest.User
}

func startOperated(t *testing.T, hub string, op *optest.Operator, resolver func(*rig.Node) string, preload ...*optest.Account) *operated {
	sys, jwts := op.Account("SYS"), ""
	for _, a := range append(preload, sys) {
		jwts += fmt.Sprintf("%s: %q\n", a.Key, a.JWT)
	}
	return &operated{t: t, admin: sys.User("admin"), Cluster: startCluster(t, hub, func(n *rig.Node) {
		n.More = fmt.Sprintf("operator: %q\nsystem_account: %s\nresolver: %s\nresolver_preload {\n%s}", op.JWT, sys.Key, resolver(n), jwts)
	})}
}

func (o *operated) login(n *rig.Node, u *optest.User) (nc *nats.Conn) {
	o.t.Helper()
	eventually(o.t, func() (err error) {
		nc, err = nats.Connect(n.URL(), nats.UserCredentials(u.Creds()), nats.NoReconnect(), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
		return err
	})
	o.t.Cleanup(nc.Close)
	return nc
}

func (o *operated) jetStream(n *rig.Node, u *optest.User) jetstream.JetStream {
	o.t.Helper()
	js, err := jetstream.New(o.login(n, u))
	check(o.t, err)
	return js
}

// awaitRefusal waits until all nodes refuse a user.
func (o *operated) awaitRefusal(u *optest.User) {
	o.t.Helper()
	for _, n := range o.Nodes {
		eventually(o.t, func() error {
			nc, err := nats.Connect(n.URL(), nats.UserCredentials(u.Creds()))
			if nc.Close(); !errors.Is(err, nats.ErrAuthorization) {
				return fmt.Errorf("node %s does not refuse the user: %v", n.Name, err)
			}
			return nil
		})
	}
}

// push sends an account's JWT to the first node. It repeats that until the given number of nodes
// acknowledge the push.
func (o *operated) push(a *optest.Account, nodes int) {
	o.t.Helper()
	nc := o.login(o.Nodes[0], o.admin)
	eventually(o.t, func() error {
		sub, err := nc.SubscribeSync(nats.NewInbox())
		check(o.t, err)
		err = nc.PublishRequest("$SYS.REQ.ACCOUNT."+a.Key+".CLAIMS.UPDATE", sub.Subject, []byte(a.JWT))
		for i := 0; i < nodes && err == nil; i++ {
			_, err = sub.NextMsg(time.Second)
		}
		return err
	})
}

// fails waits until fn fails with a JetStream error code.
func fails(t *testing.T, code int, fn func() error) {
	t.Helper()
	eventually(t, func() error {
		if err := fn(); !strings.Contains(fmt.Sprint(err), fmt.Sprint("err_code=", code)) {
			return fmt.Errorf("got %v, want error %d", err, code)
		}
		return nil
	})
}

// fullResolvers tests a cluster in operator mode: account limits by replica tier, account updates
// that nodes have missed, and restarts. Nodes a and c have full resolvers, and node b has a caching
// one.
func fullResolvers(t *testing.T, hub string) {
	op, ctx := optest.NewOperator(t), t.Context()
	app := op.Account("APP", func(c *jwt.AccountClaims) {
		c.Limits.JetStreamTieredLimits = jwt.JetStreamTieredLimits{"R1": {DiskStorage: 1000, Streams: 1}, "R3": {DiskStorage: 10_000, Streams: 2}}
	})
	user, revoked := app.User("user"), app.User("revoked")
	o := startOperated(t, hub, op, func(n *rig.Node) string {
		return fmt.Sprintf("{ type: %s, dir: %q }", map[string]string{"a": "full", "b": "cache", "c": "full"}[n.Name], n.Store+"-jwt")
	})
	a, b, c := o.Nodes[0], o.Nodes[1], o.Nodes[2]
	o.push(app, 3)
	js := o.jetStream(a, user) // connect only to node a, so that nodes b and c have no client of the account
	put := func(name string, replicas int) func() error {
		return func() error {
			_, err := js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{Name: name, Replicas: replicas})
			return err
		}
	}
	publish := func(stream string, size int) func() error {
		return func() error {
			_, err := js.Publish(ctx, stream, make([]byte, size), jetstream.WithMsgID(fmt.Sprint(size)))
			return err
		}
	}
	eventually(t, put("THREE", 3))
	eventually(t, put("ONE", 1))
	fails(t, 10120, put("TWO", 2))
	fails(t, 10027, put("MORE", 1))
	eventually(t, publish("THREE", 6000))
	eventually(t, publish("ONE", 600))
	fails(t, 10002, publish("ONE", 601))
	eventually(t, put("ONE", 3))
	fails(t, 10027, put("MORE", 3))
	eventually(t, func() error {
		info, err := js.AccountInfo(ctx)
		if err == nil && (info.Tiers["R1"].Store != 0 || info.Tiers["R3"].Store < 3*6600 || info.Tiers["R3"].Streams != 2) {
			err = fmt.Errorf("tiers after scaling: %+v", info.Tiers)
		}
		return err
	})
	fails(t, 10002, publish("THREE", 6001))

	// Kill two nodes, so that they miss the revocation of a user and a new account. Then restart
	// all nodes.
	check(t, o.Verify(ctx))
	b.Kill()
	c.Kill()
	time.Sleep(time.Until(time.Unix(app.Claims.IssuedAt+1, 0))) // wait for the next second, so that the new JWT has a later issue time than the old one
	app.Edit(func(c *jwt.AccountClaims) { c.Revoke(revoked.Key) })
	late := op.Account("LATE")
	o.push(app, 1)
	o.push(late, 1)
	a.Kill()
	check(t, o.Start(o.Nodes...))
	o.awaitRefusal(revoked)
	for _, n := range o.Nodes {
		o.login(n, late.User("user"))
	}
	check(t, a.Stop(rig.StopTimeout))
	js = o.jetStream(c, user)
	eventually(t, publish("THREE", 1000))
	fails(t, 10002, publish("THREE", 6001))
}

// memoryResolvers tests a cluster whose nodes have in-memory resolvers: revocation of users, and
// imports and auth callout between nodes.
func memoryResolvers(t *testing.T, hub string) {
	op := optest.NewOperator(t)
	exporter := op.Account("EXPORTER", func(c *jwt.AccountClaims) {
		c.Exports.Add(&jwt.Export{Subject: "ask", Type: jwt.Service}, &jwt.Export{Subject: "news", Type: jwt.Stream})
	})
	app := op.Account("APP", func(c *jwt.AccountClaims) {
		c.Imports.Add(&jwt.Import{Account: exporter.Key, Subject: "ask", Type: jwt.Service}, &jwt.Import{Account: exporter.Key, Subject: "news", Type: jwt.Stream})
	})
	auth, idle := op.Account("AUTH"), op.Account("IDLE")
	service, revoked := auth.User("service"), idle.User("revoked")
	auth.Edit(func(c *jwt.AccountClaims) {
		c.Authorization = jwt.ExternalAuthorization{AuthUsers: jwt.StringList{service.Key}, AllowedAccounts: jwt.StringList{app.Key}}
	})
	o := startOperated(t, hub, op, func(*rig.Node) string { return "MEMORY" }, exporter, app, auth, idle)
	a, b, c := o.Nodes[0], o.Nodes[1], o.Nodes[2]

	_, err := o.login(a, service).Subscribe("$SYS.REQ.USER.AUTH", func(m *nats.Msg) {
		if req, err := jwt.DecodeAuthorizationRequestClaims(string(m.Data)); err == nil {
			res := jwt.NewAuthorizationResponseClaims(req.UserNkey)
			res.Audience = req.Server.ID
			res.Jwt, _ = jwt.NewUserClaims(req.UserNkey).Encode(app.Pair)
			text, _ := res.Encode(auth.Pair)
			m.Respond([]byte(text))
		}
	})
	check(t, err)
	user := exporter.User("provider")
	provider, client := o.login(b, user), o.login(c, auth.User("sentinel"))
	_, err = provider.Subscribe("ask", func(m *nats.Msg) {
		provider.Publish("news", nil)
		m.Respond(nil)
	})
	check(t, err)
	news, err := client.SubscribeSync("news")
	check(t, err)
	eventually(t, func() (err error) {
		if _, err = client.Request("ask", nil, time.Second); err == nil {
			_, err = news.NextMsg(time.Second)
		}
		return err
	})

	idle.Edit(func(c *jwt.AccountClaims) { c.Revoke(revoked.Key) })
	o.push(idle, 3) // no node has loaded this account yet
	o.awaitRefusal(revoked)
	exporter.Edit(func(c *jwt.AccountClaims) { c.Revoke(user.Key) })
	o.push(exporter, 3)
	eventually(t, func() error {
		if !provider.IsClosed() {
			return errors.New("the revoked user is still connected")
		}
		return nil
	})
}
