package mqtt_test

import (
	"context"
	"net"
	"testing"

	"petiole/internal/base/subject/transform"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/simfs"
)

// node is a broker with an engine, which speaks MQTT in a bubble. Its log is on a simulated disk.
// Clients without a login may do everything except use the subject "denied". The user "admin" has no
// limits.
type node struct {
	t    testing.TB
	opts mqtt.Options
	dir  string
	disk *simfs.FS
	more []broker.User // further users, from the next start or reload

	guests     bool // in place of the user "guest"
	limits     mqttsession.Limits
	maxSubs    int
	maxPending int64
	mappings   []transform.Mapping
	logins     *broker.MQTTLogins
	admit      func(context.Context, *broker.Login) (*broker.Admission, error)
	holdWills  chan struct{}
	losses     chan mqtt.Drop

	broker *broker.Server
	engine *jetstream.Engine
	server *mqtt.Server
}

func startNode(t testing.TB, opts mqtt.Options) *node {
	n := &node{t: t, opts: opts, dir: t.TempDir(), disk: simfs.New(1)}
	n.losses = make(chan mqtt.Drop, 1000)
	n.opts.Lost = func(cause mqtt.Drop) {
		select {
		case n.losses <- cause:
		default:
		}
	}
	n.start()
	t.Cleanup(n.stop)
	return n
}

func (n *node) options() broker.Options {
	deny := broker.SubjectPermission{Deny: []string{"denied"}}
	noAuth := "guest"
	if n.guests {
		noAuth = ""
	}
	return broker.Options{
		NoListen: true, JetStream: true, NoAuthUser: noAuth, Guests: n.guests, MQTTLogins: n.logins, Admit: n.admit,
		MaxSubs: n.maxSubs, MaxPending: n.maxPending, Mappings: n.mappings,
		Users: append([]broker.User{
			{Name: "guest", Password: "guest", Permissions: &broker.Permissions{Publish: deny, Subscribe: deny}},
			{Name: "admin", Password: "admin"},
		}, n.more...),
	}
}

func mapping(from, to string) []transform.Mapping {
	return []transform.Mapping{{Source: from, Destinations: []transform.Destination{{Subject: to, Weight: 100}}}}
}

func (n *node) start() {
	var err error
	n.broker, n.engine, err = enginetest.Open(n.options(), jetstream.Options{
		Dir: n.dir, FS: n.disk, SegmentSize: 256 << 10,
		OnFail: func(err error) { n.t.Errorf("the storage failed: %v", err) },
	})
	n.check(err)
	n.server = mqtt.New(n.broker, n.opts)
	n.server.UseRetained(n.engine)
	n.server.UseSessions(n.engine.ServeSessions(n.sessionOptions()))
	n.check(n.broker.Start())
}

func (n *node) sessionOptions() mqttsession.Options {
	o := n.server.SessionOptions(n.limits)
	o.HoldWills = n.holdWills
	return o
}

// reload applies the field more.
func (n *node) reload() {
	n.check(n.broker.Reload(n.options()))
	n.server.Reload(n.opts)
	n.engine.ServeSessions(n.sessionOptions())
}

// takeLosses returns the causes of the losses since the last call.
func (n *node) takeLosses() (list []mqtt.Drop) {
	for len(n.losses) > 0 {
		list = append(list, <-n.losses)
	}
	return list
}

func (n *node) stop() { enginetest.Stop(n.t, n.broker, n.engine) }

func (n *node) pipe() net.Conn {
	conn, err := n.broker.InProcessMQTT()
	n.check(err)
	return conn
}

func (n *node) check(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}
