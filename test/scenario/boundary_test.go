package scenario_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

// copyKind is one way in which an edge copies a denied message to subjects below "out".
type copyKind struct {
	account    string   // the settings of the link's account that are the cause
	begin, end []string // requests to the JetStream API, as "SUBJECT BODY"
	user       string   // the publisher; default "a"
	topic      string   // default "hr/pay"
	// set, if not nil, starts or ends a cause that the fields above cannot describe.
	set func(b *boundary, on bool)
	// stored is set if only the stream OUT has the copies. A consumer then passes them on.
	stored bool
}

const (
	createHR  = `STREAM.CREATE.HR {"name":"HR","subjects":["hr.>"]}`
	updateOUT = `STREAM.UPDATE.OUT {"name":"OUT","subjects":["out.s.>"]}`
)

// copyKinds has the kinds of the table in docs/reference/access.md.
var copyKinds = map[string]copyKind{
	"mappings":        {account: `mappings { "hr.>": "out.hr.>" }`},
	"account imports": {account: `imports: [{stream: {account: B, subject: "hr.>"}, prefix: out}]`, user: "b"},
	"transforms": {
		begin: []string{`STREAM.CREATE.OUT {"name":"OUT","subjects":["hr.>","out.s.>"],"subject_transform":{"src":"hr.>","dest":"out.s.>"}}`},
		end:   []string{updateOUT}, stored: true,
	},
	"sources": {
		begin: []string{createHR, `STREAM.CREATE.OUT {"name":"OUT","subjects":["out.s.>"],"sources":[{"name":"HR","subject_transforms":[{"src":"hr.>","dest":"out.s.>"}]}]}`},
		end:   []string{updateOUT}, stored: true,
	},
	"`republish`": {
		begin: []string{`STREAM.CREATE.HR {"name":"HR","subjects":["hr.>"],"republish":{"src":"hr.>","dest":"out.hr.>"}}`},
		end:   []string{"STREAM.DELETE.HR "},
	},
	"consumers": {
		begin: []string{createHR, `CONSUMER.CREATE.HR.C {"stream_name":"HR","config":{"durable_name":"C","deliver_subject":"out.feed","ack_policy":"none"}}`},
		end:   []string{"CONSUMER.DELETE.HR.C "},
	},
	"schedules": {
		begin: []string{`STREAM.CREATE.OUT {"name":"OUT","subjects":["hr.>","job","out.s.>"],"allow_msg_schedules":true}`},
		end:   []string{`STREAM.PURGE.OUT {"filter":"job"}`}, stored: true,
		set: func(b *boundary, on bool) {
			if on {
				_, err := b.local.RequestMsg(&nats.Msg{Subject: "job", Header: nats.Header{
					"Nats-Schedule": {"@every 2s"}, "Nats-Schedule-Source": {"hr.pay"}, "Nats-Schedule-Target": {"out.s.pay"},
				}}, time.Second)
				b.Must("schedule", err)
			}
		},
	},
	"rules": {set: func(b *boundary, on bool) {
		b.Must("set the rule", b.hub.Set("plant", ruleOver("hr.>", on)))
	}},
	"Sparkplug certificates": {topic: "spBv1.0/hr/NBIRTH/n1"},
}

func ruleOver(subject string, on bool) registry.Edit {
	e := registry.Edit{Entries: registry.Rights{Plan: plan.Plan{Exports: []plan.Export{{Subjects: []string{subject}, To: "CHANGES"}}}}, Remove: !on}
	if on {
		e.Reduce = new("changes")
	}
	return e
}

// waysAcross carry the subjects of the copies to the hub. A live entry carries retained values too.
var waysAcross = map[string]plan.Plan{
	"live entry": {Live: []plan.Live{{Up: "out.>"}, {Up: "$sparkplug.>"}}},
	"export":     {Exports: []plan.Export{{Subjects: []string{"out.s.>", "out.hr.>", "out.feed", "$sparkplug.>"}, To: "ALL"}}},
	"rule":       {Exports: []plan.Export{{Subjects: []string{"out.>"}, To: "ALL", Reduce: "changes"}}},
	"write":      {Imports: []plan.Import{{Stream: "WRITES", Filter: "out.>"}}},
}

// boundary is an edge with one kind of copy, and a hub that looks for the denied message.
type boundary struct {
	*guardedPlant
	kind  copyKind
	deny  string
	local *nats.Conn
	heard []*nats.Subscription
}

func boundarySettings(deny, account string) string {
	return fmt.Sprintf(`link { deny: [%s], account: A }
		mqtt { host: 0.0.0.0, port: 1883 }
		no_auth_user: a
		accounts {
			A { jetstream: enabled, users: [{user: a}], %s }
			B { users: [{user: b, password: b}], exports: [{stream: "hr.>"}] }
		}`, deny, account)
}

func runBoundary(t *testing.T, kind copyKind, way plan.Plan, deny string, script func(*boundary)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		b := &boundary{kind: kind, deny: deny, guardedPlant: &guardedPlant{
			Site: s, hub: s.Hubs("mqtt { host: 0.0.0.0, port: 1883 }", "hub")[0], edge: s.Edge(boundarySettings(deny, kind.account), "plant"),
		}}
		office := s.Connect(b.hub)
		b.connect()
		b.office, _ = office.JetStream()
		if len(way.Imports) > 0 {
			b.request(office, `STREAM.CREATE.WRITES {"name":"WRITES","subjects":["out.hr.>","out.feed"]}`)
		}
		for _, subject := range []string{"out.>", "$sparkplug.>"} {
			sub, err := office.SubscribeSync(subject)
			s.Must("subscribe", err)
			b.heard = append(b.heard, sub)
		}
		b.request(b.local, kind.begin...)
		token, err := b.hub.Invite("plant", registry.Rights{Plan: way, Extra: plan.Rights{Publish: plan.Permission{Allow: []string{"out.>"}}}})
		s.Must("invite", err)
		s.Must("join", b.edge.Join(token))
		if kind.set != nil {
			kind.set(b, true)
		}
		time.Sleep(3 * time.Second)
		b.publishDenied()
		script(b)
	})
}

// connect gives the edge a client, whose subscription starts the push consumers.
func (b *boundary) connect() {
	b.local = b.Connect(b.edge)
	_, err := b.local.SubscribeSync("out.feed")
	b.Must("subscribe", err)
}

func (b *boundary) request(nc *nats.Conn, requests ...string) {
	b.T.Helper()
	for _, request := range requests {
		subject, body, _ := strings.Cut(request, " ")
		m, err := nc.Request("$JS.API."+subject, []byte(body), scenario.Patience)
		b.Must(subject, err)
		var response struct{ Error any }
		if json.Unmarshal(m.Data, &response) != nil || response.Error != nil {
			b.T.Fatalf("%s: %s", subject, m.Data)
		}
	}
}

func (b *boundary) retain(topic, payload string) {
	conn, err := b.edge.Dial(1883)
	b.Must("dial", err)
	device := mqtttest.Dial(b.T, conn, packet.V5, mqtttest.Connect{})
	device.Publish(mqtttest.Message{Topic: topic, Payload: payload, QoS: 1, Retain: true})
	device.Disconnect()
}

func (b *boundary) publishDenied() {
	if user := b.kind.user; user != "" {
		b.Must("publish", b.Connect(b.edge, nats.UserInfo(user, user)).Publish("hr.pay", []byte(privateReading)))
	} else {
		b.retain(cmp.Or(b.kind.topic, "hr/pay"), privateReading)
	}
}

func (b *boundary) endCause() {
	b.reconfigure(boundarySettings(b.deny, ""))
	if b.request(b.local, b.kind.end...); b.kind.set != nil {
		b.kind.set(b, false)
	}
}

// crossed reports whether a subscriber or a stream of the hub has got the message. Retained messages are a stream.
func (b *boundary) crossed() (found bool) {
	time.Sleep(5 * time.Second)
	if b.kind.stored {
		b.request(b.local, `CONSUMER.CREATE.OUT {"stream_name":"OUT","config":{"deliver_subject":"out.feed","filter_subject":"out.s.>","ack_policy":"none"}}`)
	}
	time.Sleep(15 * time.Second)
	for _, sub := range b.heard {
		for m, err := sub.NextMsg(0); err == nil; m, err = sub.NextMsg(0) {
			found = found || string(m.Data) == privateReading
		}
	}
	for info := range b.office.Streams() {
		for seq := range info.State.LastSeq {
			m, err := b.office.GetMsg(info.Config.Name, seq+1)
			found = found || err == nil && strings.Contains(string(m.Data), privateText)
		}
	}
	return found
}

const deniedAtBoundary = `"hr.>", "spBv1//0.hr.>"`

func TestNoCopyCrossesTheBoundary(t *testing.T) {
	for name, kind := range copyKinds {
		for wayName, way := range waysAcross {
			t.Run(name+"/"+wayName, func(t *testing.T) {
				if wayName == "rule" || wayName == "write" {
					effort.Long(t)
				}
				runBoundary(t, kind, way, deniedAtBoundary, func(b *boundary) {
					check := func(when string) {
						if b.crossed() {
							b.T.Fatal("the hub gets the message " + when)
						}
					}
					check("while the cause exists")
					b.endCause()
					check("after the cause's removal")
					b.edge.PowerCut()
					b.edge.Start()
					b.connect()
					check("after a restart")
				})
			})
		}
		t.Run(name+"/permitted", func(t *testing.T) {
			runBoundary(t, kind, waysAcross["live entry"], `"other"`, func(b *boundary) {
				if !b.crossed() {
					b.T.Error("the message does not cross without the deny either")
				}
			})
		})
	}
}

func TestManualListsTheKindsOfCopies(t *testing.T) {
	manual, err := os.ReadFile("../../docs/reference/access.md")
	cell := regexp.MustCompile(`copies by the edge's (.*?) \|`).FindSubmatch(manual)
	if cell == nil {
		t.Fatal("the table is missing:", err)
	}
	listed := regexp.MustCompile(`, | and `).Split(string(cell[1]), -1)
	slices.Sort(listed)
	if tested := slices.Sorted(maps.Keys(copyKinds)); !slices.Equal(listed, tested) {
		t.Errorf("the manual lists %q, and the test has %q", listed, tested)
	}
}

func TestAliasEndsWithItsLastCopy(t *testing.T) {
	way := plan.Plan{Live: waysAcross["live entry"].Live[:1], Exports: []plan.Export{{Subjects: []string{"out.>"}, To: "ALL"}}}
	runBoundary(t, copyKinds["mappings"], way, deniedAtBoundary, func(b *boundary) {
		wantNote := func(want bool) {
			b.T.Helper()
			time.Sleep(30 * time.Second)
			for m, text := range map[*scenario.Machine]string{b.edge: "out.hr.>", b.hub: "edge plant"} {
				st, err := m.Status()
				b.Must("status", err)
				if slices.ContainsFunc(st.Conditions, func(c health.Condition) bool { return c.Code == health.LiveDenied && strings.Contains(c.Text, text) }) != want {
					b.T.Fatalf("%s reports %v", m.Name, st.Conditions)
				}
			}
		}
		wantNote(true)
		b.edge.Kill() // the edge does not see the mapping end
		b.edge.Configure(boundarySettings(b.deny, ""), "")
		b.edge.Start()
		b.connect()
		wantNote(true)
		b.awaitTrouble(b.edge, "may have left messages")
		b.request(b.local, `STREAM.PURGE.EXPORT_ALL {"filter":"out.hr.>"}`)
		b.Must("publish", b.local.Publish("out.hr.rota", nil))
		b.awaitStored("ALL", 1)
		wantNote(true)
		b.retain("out/hr/pay", "")
		wantNote(false)
		if b.crossed() {
			t.Error("the hub gets the message")
		}
	})
}

func TestOwnEntryWithinDenyGetsAWarning(t *testing.T) {
	const settings = `link { deny: "*.hr" }, live: [{ up: "a.>" }, { down: "b.>" }, { broadcast: "c.>" }, { up: "d.open" }]`
	runGuardedPlant(t, settings, plantExport("TEMPS", ""), func(p *guardedPlant) {
		p.reconfigure(settings)
		if got := fmt.Sprint(p.edge.Node().Config().Warnings); strings.Count(got, "own live entry") != 3 || strings.Contains(got, "d.open") {
			t.Errorf("the warnings are %s", got)
		}
	})
}
