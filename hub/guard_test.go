package hub

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/config"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/testwait"
	"petiole/node"
	"petiole/node/uplink"
)

// guarded has a subject of each class. The last two lead to an API: through a mapping, and through an
// import. The order is that of the columns in waysIn.
var guarded = [guard.Classes + 2]string{
	guard.Ordinary: "plain.x", guard.API: "$JS.API.PROBE", guard.Ack: "$JS.ACK.D.H.S.C.1.1.1.1.0", guard.FlowControl: "$JS.FC.S.C.1",
	guard.JetStream: "$JS.EVENT.x", guard.JetStreamSync: "$JSC.R.x", guard.Bucket: "$KV.b.k", guard.SystemRequest: "$SYS.REQ.PROBE",
	guard.SystemInbox: "$SYS._INBOX.x", guard.System: "$SYS.ACCOUNT.x", guard.Raft: "$NRG.x", guard.MQTTStore: "$MQTT.sess.x",
	guard.Loop: "$LDS.x", guard.GatewayReply: "$GR.x", guard.LinkReply: "_PR_.UP.123456789012.x", guard.Response: "_R_.a.b",
	guard.Transfer: "$JS.SNAPSHOT.ACK.S.x", guard.Marker: "$JS.PUSH.x",
	guard.Classes: "mapped", guard.Classes + 1: "imported.PROBE",
}

// waysIn says what a hub gets of each subject in guarded: R is a request that handlers act on, m is an
// ordinary message, and - is nothing.
var waysIn = []struct {
	name string
	// packages give the broker this way's messages; see TestEveryWayInHasItsRow.
	packages []string
	// published is for a user who may publish anywhere. answered is for one who may only answer a caller
	// at the hub, which names the subject as its reply subject. asked is for a caller that comes this way
	// and names it, if a user at the hub may only answer.
	published, answered, asked string
}{
	{"client", nil, "RRRRRRRRRRR-RR-RR-RR", "mm-RRmmmmmmmmm-m-m-m", "mm-RRmmmmmmmmm-m-m-m"},
	{"mqtt", []string{"internal/mqtt"}, "R------------R-RR-RR", "m------------m-m--mm", "m------------m-m---m"},
	{"link", []string{"sync/live"}, "R-----------------RR", "m--RRmm------m-m----", "--------------------"},
	{"leaf", []string{"sync/leafnode"}, "R-RRRRR-RRR-RR-RR-RR", "m--RRmm------m-m----", "m--RRmm------m-m----"},
	{"route", []string{"hub/cluster/routes"}, "RRRRRRRRRRR-RR-RR-RR", "mm-RRmmmmmmmmm-m-m-m", "mm-RRmmmmmmmmm-m-m-m"},
	{"gateway", []string{"hub/cluster/gateway"}, "RRRRRRRRRRR-RR-RR-RR", "mm-RRmmmmmmmmm-m-m-m", "mm-RRmmmmmmmmm-m-m-m"},
	{"retained", nil, "m------------m-----m", "", ""},
	{"republish", nil, "mmmmmmmmmmmmmmmmmm-m", "", ""},
	{"schedule", nil, "--------------------", "", ""},
}

// TestEveryWayInHasItsRow fails if a package begins to give the broker the messages of others, or to
// make requests, and waysIn does not name it.
func TestEveryWayInHasItsRow(t *testing.T) {
	entry := regexp.MustCompile(`\.(NewLeaf|NewPublisherFor|Relay|RelayGateway|PublishChecked\w*|PublishWithReceipt|ServeMQTT)\(|Account\.Request\(`)
	known := []string{"internal/nats/broker", "internal/jetstream/origin"} // a copy asks its origin's API, and publishes nothing else
	for _, way := range waysIn {
		known = append(known, way.packages...)
	}
	root := os.DirFS("..")
	for _, top := range []string{"cmd", "hub", "internal", "leaf", "node", "sync"} {
		must(t, fs.WalkDir(root, top, func(path string, _ fs.DirEntry, err error) error {
			dir := filepath.ToSlash(filepath.Dir(path))
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.HasSuffix(dir, "test") || slices.Contains(known, dir) {
				return err
			}
			text, err := fs.ReadFile(root, path)
			if call := entry.Find(text); call != nil {
				t.Errorf("%s calls %s…): give that way in a row in waysIn", path, call)
			}
			return err
		}))
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// guardRig is a hub with a server at the far end of each way in.
type guardRig struct {
	t   *testing.T
	hub *node.Node
	far map[string]*node.Node

	mu   sync.Mutex
	seen map[string]byte // what the hub has got, by payload
}

func newGuardRig(t *testing.T) *guardRig {
	const answers = `{ subscribe: ["work.>"], allow_responses: true }`
	const users = `users: [{ user: all, password: p }, { user: worker, password: p, permissions: ` + answers + ` }]`
	const shared = `listen: "127.0.0.1:-1", authorization { timeout: 60 }, accounts {
		API { exports: [{ service: "$JS.API.>" }] }
		ONE { jetstream: enabled, ` + users + `, mappings { mapped: "$JS.API.PROBE" }
			imports: [{ service: { account: API, subject: "$JS.API.>" }, to: "imported.>" }] } }`
	n := func(name, cluster, more string) *node.Node {
		return startFile(t, filepath.Join(t.TempDir(), "hub.conf"), fmt.Sprintf(`%s, server_name: %s, jetstream { store_dir: %q }
			gateway { name: %s, listen: "127.0.0.1:-1", authorization { user: g, password: s3cret }, %s`, shared, name, t.TempDir(), cluster, more))
	}
	const cluster = `cluster { name: north, listen: "127.0.0.1:-1", authorization { user: r, password: s3cret }, `
	hub := n("hub", "north", "}, "+cluster+`nodes: [hub] }, mqtt { listen: "127.0.0.1:-1" }, leafnodes { listen: "127.0.0.1:-1" }
		edges { listen: "127.0.0.1:-1", users: [{ user: shop, password: p, account: ONE, permissions { publish: ">", subscribe: ">" } }] }`)
	st := hub.Status()
	const plain = `listen: "127.0.0.1:-1", authorization { timeout: 60, ` + users + ` }, `
	r := &guardRig{t: t, hub: hub, seen: map[string]byte{}, far: map[string]*node.Node{
		"client":  hub,
		"route":   n("second", "north", "}, "+cluster+fmt.Sprintf(`routes: [%q] }, mqtt { listen: "127.0.0.1:-1" }`, st.Cluster.Addr)),
		"gateway": n("south", "south", fmt.Sprintf("gateways: [{ name: north, url: %q }] }", st.Gateways.Addr)),
		"leaf": startProgram(t, node.Program{Program: config.Edge}, plain+fmt.Sprintf(`server_name: leaf
			leafnodes { reconnect: "50ms", remotes: [{ url: %q, first_info_timeout: 60 }] }`, strings.Replace(st.LeafNodes.URL, "://", "://all:p@", 1))),
		"link": startProgram(t, uplink.Edge(), plain+fmt.Sprintf(`server_name: shop
			hub { urls: "quic://%s", user: shop, password: p, tls { pinned: %q } }, live: [{ up: ">" }, { down: ">" }]`, st.Edges.Addr, st.Edges.Fingerprint)),
	}}
	watch := func(account string, filters ...string) {
		for _, filter := range filters {
			_, err := hub.Broker.Account().Named(account).Handle(filter, r.note)
			must(t, err)
		}
	}
	watch("ONE", append([]string{"mark"}, guarded[:guard.Classes]...)...)
	watch("ONE", "$JS.*.>") // other nodes do not learn of a handler below $JS.API, $JS.ACK or $JS.FC
	watch("API", "$JS.*.PROBE")
	return r
}

func (r *guardRig) note(m *broker.Msg) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.seen[string(m.Data)] != 'R' {
		r.seen[string(m.Data)] = map[broker.Origin]byte{broker.FromClient: 'R', broker.FromServer: 'm'}[m.Origin]
	}
}

func (r *guardRig) got(payload string) byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(r.seen[payload], '-')
}

func (r *guardRig) dial(n *node.Node, user string) *nats.Conn {
	nc := userOf(r.t, n, user)
	nc.SetErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})
	return nc
}

func (r *guardRig) dialMQTT(user string) *mqtttest.Client {
	conn, err := net.Dial("tcp", r.hub.Broker.ListenAddr(broker.ConnMQTT).String())
	must(r.t, err)
	return mqtttest.Dial(r.t, conn, packet.V5, mqtttest.Connect{Username: user, Password: "p"})
}

// row calls send for each subject, between two calls for a subject that must arrive. The payloads are
// unique.
func (r *guardRig) row(name string, send func(subj, payload string)) string {
	r.t.Helper()
	mark := func(payload string) {
		testwait.Until(r.t, payload, func() bool { send("mark", payload); return r.got(payload) != '-' })
	}
	mark(name + " begins")
	for _, subj := range guarded {
		send(subj, name+subj)
	}
	mark(name + " ends")
	var row []byte
	for _, subj := range guarded {
		row = append(row, r.got(name+subj))
	}
	return string(row)
}

func topicOf(subj string) string { return strings.ReplaceAll(subj, ".", "/") }

// serve answers the requests on subj with their own payload.
func (r *guardRig) serve(n *node.Node, subj string) {
	_, err := r.dial(n, "worker").Subscribe(subj, func(m *nats.Msg) { _ = m.Respond(m.Data) })
	must(r.t, err)
}

func (r *guardRig) ask(n *node.Node, subj string) func(reply, payload string) {
	nc := r.dial(n, "all")
	return func(reply, payload string) { must(r.t, nc.PublishRequest(subj, reply, []byte(payload))) }
}

func (r *guardRig) viaNATS(way string) (published, answered, asked string) {
	far := r.far[way]
	nc := r.dial(far, "all")
	published = r.row(way+" publishes ", func(subj, payload string) { must(r.t, nc.Publish(subj, []byte(payload))) })
	r.serve(far, "work.at."+way)
	r.serve(r.hub, "work.for."+way)
	answered = r.row(way+" answers ", r.ask(r.hub, "work.at."+way))
	// An answer over the link has no receiver at the hub, so the far end reports it.
	sub, err := nc.Subscribe("mark", func(m *nats.Msg) { r.note(&broker.Msg{Data: m.Data}) })
	must(r.t, err)
	asked = r.row(way+" asks ", r.ask(far, "work.for."+way))
	must(r.t, errors.Join(sub.Unsubscribe(), nc.Flush()))
	return published, answered, asked
}

func (r *guardRig) viaMQTT() (published, answered, asked string) {
	c, worker := r.dialMQTT("all"), r.dialMQTT("worker")
	published = r.row("mqtt publishes ", func(subj, payload string) {
		c.Publish(mqtttest.Message{Topic: topicOf(subj), Payload: payload})
	})
	worker.Subscribe("work/at/mqtt", packet.Options(0))
	ask := r.ask(r.hub, "work.at.mqtt")
	answered = r.row("mqtt answers ", func(subj, payload string) { // the worker tries the subject even if it is not told
		ask(subj, payload)
		ask("end", "end")
		for worker.Receive().Payload != "end" {
			worker.Publish(mqtttest.Message{Topic: topicOf(subj), Payload: payload})
		}
	})
	r.serve(r.hub, "work.for.mqtt")
	return published, answered, r.row("mqtt asks ", func(subj, payload string) {
		c.Publish(mqtttest.Message{Topic: "work/for/mqtt", Payload: payload, Properties: mqtttest.Text(packet.ResponseTopic, topicOf(subj))})
	})
}

// viaRetained reports which messages the hub has stored as retained ones.
func (r *guardRig) viaRetained() string {
	nc := r.dial(r.hub, "all")
	retain := func(subj string) {
		must(r.t, nc.PublishMsg(&nats.Msg{Subject: subj, Header: nats.Header{mqttheader.Retain: {"1"}}, Data: []byte(subj)}))
		must(r.t, nc.Flush())
	}
	awaitRetained := func(subj string) {
		testwait.Until(r.t, "the retained message on "+subj, func() bool {
			retain(subj)
			c := r.dialMQTT("all")
			defer c.Disconnect()
			c.Subscribe(subj, packet.Options(0))
			_, ok := c.Poll(100 * time.Millisecond)
			return ok
		})
	}
	awaitRetained("first")
	for _, subj := range guarded {
		retain(subj)
	}
	awaitRetained("last")
	c, row := r.dialMQTT("all"), []byte(strings.Repeat("-", len(guarded)))
	for _, subj := range guarded {
		c.Subscribe(topicOf(subj), packet.Options(0))
	}
	c.Subscribe("last", packet.Options(0))
	for m := c.Receive(); m.Payload != "last"; m = c.Receive() {
		row[slices.Index(guarded[:], m.Payload)] = 'm'
	}
	return string(row)
}

// api reports whether the JetStream API accepts a request.
func (r *guardRig) api(nc *nats.Conn, what string, request map[string]any) bool {
	body, err := json.Marshal(request)
	must(r.t, err)
	m, err := nc.Request("$JS.API."+what, body, testwait.Patience)
	must(r.t, err)
	return !strings.Contains(string(m.Data), `"error"`)
}

// viaStream gives each subject a stream with the fields, and calls use for it.
func (r *guardRig) viaStream(way string, fields func(name, subj string) map[string]any, use func(nc *nats.Conn, name, subj, payload string)) string {
	nc, row := r.dial(r.hub, "all"), ""
	for i, subj := range guarded {
		name := fmt.Sprint(way, i)
		cfg := map[string]any{"name": name, "storage": "memory"}
		maps.Copy(cfg, fields(name, subj))
		if r.api(nc, "STREAM.CREATE."+name, cfg) {
			use(nc, name, subj, name)
		} else if i == 0 {
			r.t.Errorf("%s: the stream for an ordinary subject is refused", way)
		}
		row += string(r.got(name))
	}
	return row
}

func TestGuardsOfEveryWayIn(t *testing.T) {
	for class, subj := range guarded[:guard.Classes] {
		if guard.Classify(subj) != guard.Class(class) {
			t.Fatalf("class %d needs a subject in guarded, not %q", class, subj)
		}
	}
	r := newGuardRig(t)
	for _, way := range waysIn {
		var got [3]string
		switch way.name {
		case "mqtt":
			got[0], got[1], got[2] = r.viaMQTT()
		case "retained":
			got[0] = r.viaRetained()
		case "republish":
			got[0] = r.viaStream(way.name, func(name, subj string) map[string]any {
				return map[string]any{"republish": map[string]string{"src": name, "dest": subj}}
			}, func(nc *nats.Conn, name, subj, payload string) {
				_, err := nc.Request(name, []byte(payload), testwait.Patience)
				must(t, err)
				if way.published[slices.Index(guarded[:], subj)] != '-' {
					testwait.Until(t, "the copy on "+subj, func() bool { return r.got(payload) != '-' })
				}
			})
		case "schedule":
			got[0] = r.viaStream(way.name, func(name, subj string) map[string]any {
				return map[string]any{"subjects": []string{name, subj}, "no_ack": true, "allow_msg_schedules": true}
			}, func(nc *nats.Conn, name, subj, payload string) {
				hdr := nats.Header{"Nats-Schedule": {"@at " + time.Now().UTC().Format(time.RFC3339)}, "Nats-Schedule-Target": {subj}}
				must(t, nc.PublishMsg(&nats.Msg{Subject: name, Header: hdr, Data: []byte(payload)}))
				testwait.Until(t, "the firing on "+subj, func() bool {
					return r.api(nc, "STREAM.MSG.GET."+name, map[string]any{"last_by_subj": subj})
				})
			})
		default:
			got[0], got[1], got[2] = r.viaNATS(way.name)
		}
		if want := [3]string{way.published, way.answered, way.asked}; got != want {
			t.Errorf("%s:\n got %q\nwant %q", way.name, got, want)
		}
		// Whatever the table says, no answer is a request to an API.
		for i, subj := range guarded {
			for _, row := range got[1:] {
				if row != "" && row[i] == 'R' && (i >= int(guard.Classes) || guard.Class(i).IsRequest()) {
					t.Errorf("%s: an answer on %s is a request", way.name, subj)
				}
			}
		}
	}
}
