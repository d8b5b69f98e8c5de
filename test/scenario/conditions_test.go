package scenario_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/simfs"
	"petiole/storage/metadb"
	"petiole/test/scenario"
)

// wantAlarms lets reports and acknowledgements arrive, and compares the codes that fail each machine's check.
func wantAlarms(s *scenario.Site, want string, machines ...*scenario.Machine) {
	s.T.Helper()
	time.Sleep(30 * time.Second)
	for _, m := range machines {
		st, err := m.Status()
		s.Must("status", err)
		var codes []string
		for _, t := range st.Troubles() {
			codes = append(codes, string(t.Code))
		}
		if strings.Join(codes, " ") != want {
			s.T.Fatalf("%s reports %v, want %q", m.Name, st.Troubles(), want)
		}
	}
}

func cutPower(machines ...*scenario.Machine) {
	for _, m := range machines {
		m.PowerCut()
		time.Sleep(20 * time.Second)
		m.Start()
		time.Sleep(2 * time.Minute)
	}
}

func loseCopy(m *scenario.Machine) {
	m.Node().RecordEvent(health.CopyLost.New("stream %s has lost a message", privateText).Occurred(1, time.Now()))
}

// The hub finds one of the events in its own figures, and knows the other only from the edge's list.
func TestAcknowledgingAnEdgesEvent(t *testing.T) {
	for code, happen := range map[string]func(*scenario.Machine){"mqtt_lost": func(m *scenario.Machine) { m.Node().LostAtLink() }, "copy_lost": loseCopy} {
		for _, nodes := range [][]string{{"a"}, {"a", "b", "c"}} {
			t.Run(fmt.Sprint(code, nodes), func(t *testing.T) {
				if code == "mqtt_lost" && len(nodes) > 1 {
					effort.Long(t)
				}
				scenario.Run(t, 1, func(s *scenario.Site) {
					hubs, shop := s.Hubs("", nodes...), s.Edge("mqtt { host: 0.0.0.0, port: 1883 }", "shop")
					all, office := append(slices.Clone(hubs), shop), hubs[len(hubs)-1]
					wantAlarms(s, "", all...)
					token, err := office.Invite("shop", plantExport("PLANT", ""))
					s.Must("invite", err)
					s.Must("join", shop.Join(token))
					wantAlarms(s, "", all...)
					backup, err := shop.Backup()
					s.Must("back up", err)
					restore := func() {
						shop.Stop()
						shop.Restore(backup)
						shop.Start()
						time.Sleep(10 * time.Second)
						s.Must("acknowledge the gap", office.AckEdges("shop", health.ExportLost))
					}

					happen(shop)
					wantAlarms(s, code, all...)
					s.Must("acknowledge at the edge", shop.Ack(""))
					cutPower(shop)
					wantAlarms(s, "", shop)
					s.Must("acknowledge the hub's own", office.Ack(""))
					s.Must("acknowledge another kind", office.AckEdges("*", health.ExportLost))
					wantAlarms(s, code, hubs...)

					happen(shop)
					wantAlarms(s, code, all...)
					s.Must("acknowledge at the hub", office.AckEdges("sh*", health.Code(code)))
					cutPower(hubs...)
					wantAlarms(s, "", all...)

					restore() // the count restarts
					happen(shop)
					wantAlarms(s, code, all...)
					restore() // only the hub remembers
					wantAlarms(s, code, hubs...)
					s.Must("acknowledge", office.AckEdges("shop", ""))
					wantAlarms(s, "", all...)

					var h registry.History
					s.Must("read the history", hubs[0].Do(upkeep.HistoryCommand, upkeep.HistoryRequest{Edge: "shop", Limit: 1}, &h))
					if e := h.Events[0]; e.Command != "ack" || !strings.HasPrefix(e.Changes[0], code) {
						s.T.Errorf("the history ends with %+v", e)
					}
				})
			})
		}
	}
}

func TestAcknowledgingTheHubsEvent(t *testing.T) {
	for _, nodes := range [][]string{{"a"}, {"a", "b", "c"}} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			hubs := s.Hubs("", nodes...)
			for range 2 {
				loseCopy(hubs[0])
				wantAlarms(s, "copy_lost", hubs[0])
				s.Must("acknowledge", hubs[0].Ack(health.CopyLost))
				cutPower(hubs...)
				wantAlarms(s, "", hubs...)
			}
			for want, err := range map[string]error{
				"ends with its cause":   hubs[0].Ack(health.DiskFull),
				"no event has the code": hubs[0].Ack("copy_lots"),
				"no edge matches":       hubs[0].AckEdges("lees", ""),
			} {
				if !strings.Contains(fmt.Sprint(err), want) {
					s.T.Errorf("got %v, want %q", err, want)
				}
			}
		})
	}
}

func TestHubHearsOfAStalledDisk(t *testing.T) {
	runGuardedPlant(t, "", plantExport("PLANT", ""), func(p *guardedPlant) {
		wantAlarms(p.Site, "", p.hub)
		until := time.Now().Add(2 * time.Minute)
		p.edge.Disk.Logs.SetHook(func(op simfs.Op, _ string) error {
			if op == simfs.OpSync {
				time.Sleep(time.Until(until))
			}
			return nil
		})
		p.Must("publish", p.Connect(p.edge).Publish("plant.m1", nil))
		time.Sleep(time.Minute)
		wantAlarms(p.Site, "disk_stalled", p.edge, p.hub)
		time.Sleep(time.Until(until))
		wantAlarms(p.Site, "", p.edge, p.hub)
	})
}

func TestDetailsNeedConsent(t *testing.T) {
	for settings, want := range map[string]bool{"": false, "link { logs: true }": true, `link { logs: true, deny: ["hr.>"] }`: false} {
		runGuardedPlant(t, settings, plantExport("PLANT", ""), func(p *guardedPlant) {
			loseCopy(p.edge)
			wantAlarms(p.Site, "copy_lost", p.hub)
			st, err := p.hub.Status()
			p.Must("status", err)
			if got := fmt.Sprint(st.Conditions); strings.Contains(got, privateText) != want {
				p.T.Errorf("with %q the hub shows %s", settings, got)
			}
			p.awaitSummarised(0) // the bucket of edges has no private text
		})
	}
}

// A crash empties the memory stream of a rule's readings, and no count says how many it had.
func TestAcknowledgingAnUncountedLoss(t *testing.T) {
	runGuardedPlant(t, "", registry.Rights{Streams: []string{"TEMPS"}}, func(p *guardedPlant) {
		for round := range 2 {
			js, err := p.Connect(p.edge).JetStream()
			p.Must("connect", err)
			office{js, p.Site}.add(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}, Storage: nats.MemoryStorage})
			if round == 0 {
				p.Must("export", p.hub.Set("plant", registry.Edit{Entries: plantExport("TEMPS", ""), Reduce: new("every=1m")}))
			}
			wantAlarms(p.Site, "", p.hub, p.edge)
			p.sensor = js
			p.measure(1, "20", 2*time.Minute)
			cutPower(p.edge)
			wantAlarms(p.Site, "export_failing", p.hub, p.edge)
			p.Must("acknowledge", p.hub.AckEdges("plant", health.ExportFailing))
			wantAlarms(p.Site, "", p.hub, p.edge)
			cutPower(p.hub)
			wantAlarms(p.Site, "", p.hub, p.edge)
		}
	})
}

// The edge reports mere repeats only after minutes, or in answer to the acknowledgement.
func TestOneAcknowledgementCoversUnreportedRepeats(t *testing.T) {
	for code, happen := range map[string]func(*guardedPlant){
		"copy_lost":           func(p *guardedPlant) { loseCopy(p.edge) },
		"readings_unreadable": func(p *guardedPlant) { p.measure(1, `{"temp":20}`, 0) },
	} {
		runGuardedPlant(t, "", plantExport("TEMPS", "every=1m fields=tmep"), func(p *guardedPlant) {
			wantAlarms(p.Site, "", p.hub, p.edge)
			for range 2 {
				happen(p)
				wantAlarms(p.Site, code, p.hub, p.edge)
			}
			p.Must("acknowledge", p.hub.AckEdges("plant", ""))
			for range 12 {
				wantAlarms(p.Site, "", p.hub, p.edge)
			}
			happen(p)
			wantAlarms(p.Site, code, p.hub, p.edge)
		})
	}
}

func TestAlarmEndsWithItsRule(t *testing.T) {
	for _, rule := range []string{"every=1m fields=temp", ""} {
		runGuardedPlant(t, "", plantExport("TEMPS", "every=1m fields=tmep"), func(p *guardedPlant) {
			wantAlarms(p.Site, "", p.hub, p.edge)
			p.measure(1, `{"temp":20}`, 0)
			p.awaitTrouble(p.hub, "1 reading was unreadable")
			p.Must("correct the rule", p.hub.Set("plant", registry.Edit{Entries: plantExport("TEMPS", ""), Reduce: &rule}))
			wantAlarms(p.Site, "", p.edge, p.hub)
			cutPower(p.edge)
			wantAlarms(p.Site, "", p.hub, p.edge)
		})
	}
}

// Versions before 0.5 store only the sum of MQTT's losses.
func TestJournalKeepsTheEarlierRecord(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		shop := s.Edge("mqtt { host: 0.0.0.0, port: 1883 }", "shop")
		loss := fleet.MQTTLoss{Msgs: 40, Last: time.Now(), Cause: "queue_full"}
		text, _ := json.Marshal(loss)
		s.Must("write the record", shop.Node().Engine.Meta().Put("mqtt", metadb.KV{Key: "loss", Value: text}))
		cutPower(shop)
		shop.Node().LostAtLink()
		wantAlarms(s, "mqtt_lost", shop)
		text, err := shop.Node().Engine.Meta().Get("mqtt", "loss")
		s.Must("read the record", errors.Join(err, json.Unmarshal(text, &loss)))
		if loss.Msgs != 41 || loss.Cause != "link" {
			s.T.Errorf("an earlier version reads %+v", loss)
		}
	})
}

// A standing condition costs an idle link nothing, and one that grows at most 1 MB a month.
func TestBytesOfACondition(t *testing.T) {
	runGuardedPlant(t, "link { logs: true }", plantExport("PLANT", ""), func(p *guardedPlant) {
		month := func(eachMinute func(*scenario.Machine)) int64 {
			bytes := func() int64 { return p.Net.Bytes("plant", "hub") + p.Net.Bytes("hub", "plant") }
			time.Sleep(time.Minute)
			before := bytes()
			for range 60 {
				eachMinute(p.edge)
				time.Sleep(time.Minute)
			}
			return (bytes() - before) * 24 * 30
		}
		idle := month(func(*scenario.Machine) {})
		loseCopy(p.edge)
		standing, growing := month(func(*scenario.Machine) {}), month(loseCopy)
		p.T.Logf("bytes of payload in a month: %d idle, %d standing, %d growing", idle, standing, growing)
		if standing > idle+idle/20 || growing > idle+1e6 {
			p.T.Fail()
		}
	})
}
