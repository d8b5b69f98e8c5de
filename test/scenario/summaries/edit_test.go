package summaries

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/node/ops/dryrun"
)

func (p *plant) addStream(cfg nats.StreamConfig) {
	p.T.Helper()
	_, err := p.js.AddStream(&cfg)
	p.Must("create "+cfg.Name, err)
}

func (p *plant) awaitNoDerivedStream() {
	p.T.Helper()
	p.Await("the end of the derived stream", func() error {
		st, err := p.edge.Status()
		if err != nil || st.Hub == nil || streamOf(p.edge, "REDUCED_OUT") != nil {
			return errors.Join(err, errors.New("it exists, or the link restarts"))
		}
		for _, x := range st.Hub.Exports {
			if x.Stream == "REDUCED_OUT" || x.To == "OUT/raw" || x.Lost() > 0 {
				return fmt.Errorf("the status lists %+v", x)
			}
		}
		return nil
	})
}

func (p *plant) awaitFailure(to, text string) {
	p.T.Helper()
	p.Await("the failure of "+to, func() error {
		if _, failure := p.ledger(to); !strings.Contains(failure, text) {
			return fmt.Errorf("got %q, want %q", failure, text)
		}
		return nil
	})
}

func TestRuleIsAddedEditedAndRemoved(t *testing.T) {
	for name, own := range map[string]bool{"captured": false, "application's stream": true} {
		t.Run(name, func(t *testing.T) {
			run(t, raw, func(p *plant) {
				if own {
					p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}})
				}
				p.publish(1)
				p.expect("1")
				p.hub.Stop()
				p.publish(2, 3)
				p.export(bySubject(hourly))
				p.publish(4)
				p.await(counts{reduced: 3, open: 3})
				p.export(bySubject("every=30m stats=sum"))
				p.publish(5, 6)
				p.await(counts{reduced: 5, open: 2})
				p.edge.PowerCut() // before the hold has followed
				p.configure(raw)
				p.start()
				p.hub.Start()
				p.expect("1", "9/3 partial", "11/2 partial")
				p.publish(7)
				p.awaitNoDerivedStream()
				p.expect("1", "9/3 partial", "11/2 partial", "7")
				p.export(bySubject(hourly))
				p.publish(8)
				p.finish(6)
				p.expect("1", "9/3 partial", "11/2 partial", "7", "8/1")
			})
		})
	}
}

func TestResultsOfARemovedExport(t *testing.T) {
	run(t, bySubject(hourly), func(p *plant) {
		p.publish(1, 2)
		p.export("")
		if l, _ := p.ledger("OUT"); l.Lost[fleet.Unexported].Msgs != 1 {
			p.T.Errorf("lost: %+v, want one unexported summary", l.Lost)
		}
		p.export(bySubject(hourly))
		p.publish(4)
		p.finish(3)
		p.expect("3/2 partial", "4/1")
		p.export("")
		p.awaitNoDerivedStream()
	})
}

func TestStreamComesAndGoesDuringAWindow(t *testing.T) {
	run(t, bySubject(hourly), func(p *plant) {
		p.publish(1, 2)
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>", "other"}, Retention: nats.InterestPolicy})
		_, err := p.js.Publish("other", []byte("100"))
		p.Must("publish", err)
		p.publish(3)
		p.edge.PowerCut()
		p.start()
		p.publish(4)
		time.Sleep(time.Second) // the reading is read, but in no record yet
		p.Must("delete", p.js.DeleteStream("APP"))
		p.publish(5)
		p.finish(5)
		p.expect("15/5")
	})
}

func TestStreamByName(t *testing.T) {
	run(t, "", func(p *plant) {
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}, MaxMsgs: 3})
		p.publish(1, 2)
		p.advance(time.Hour)
		p.export(`{stream: APP, to: OUT, on_full: reject, reduce: "` + hourly + `"}`)
		for range 10 { // the small stream must not wait for the usual record
			time.Sleep(300 * time.Millisecond)
			p.publish(1)
		}
		p.await(counts{reduced: 12, open: 10})
		p.export(bySubject(hourly)) // the same readings under another ledger
		p.publish(7)
		p.finish(1)
		p.expect("3/2", "10/10 partial", "7/1")
	})
}

func TestClientsCannotChangeTheDerivedStream(t *testing.T) {
	run(t, "", func(p *plant) {
		forged := nats.StreamConfig{Name: "REDUCED_OUT", Subjects: []string{"mine"}, Metadata: map[string]string{"petiole.reduced": "OUT"}}
		p.addStream(forged)
		_, err := p.js.Publish("mine", []byte("private"))
		p.Must("publish", err)
		p.export(bySubject(hourly))
		p.publish(1)
		p.awaitFailure("OUT/raw", "an application's stream has it")
		p.await(counts{waiting: 1})
		p.Must("delete", p.js.DeleteStream(forged.Name))
		p.await(counts{reduced: 1, open: 1})
		_, err = p.js.UpdateStream(&forged)
		for _, err := range []error{err, p.js.DeleteStream(forged.Name)} {
			if !strings.Contains(fmt.Sprint(err), "change the export") {
				p.T.Errorf("a client's change: %v", err)
			}
		}
		p.Must("purge", p.js.PurgeStream(forged.Name))
		p.finish(1)
		p.export(`{stream: RAW_OUT, to: OUT}`)
		p.awaitFailure("OUT", "stay at the edge")
		p.expect("1/1")
	})
}

func TestChangeKeepsItsHeadersAndTimestamp(t *testing.T) {
	run(t, raw, func(p *plant) {
		p.hub.Stop()
		_, err := p.js.Publish(sensor, []byte("1"), nats.ExpectStream("EXPORT_OUT"), nats.MsgId("first"))
		p.Must("publish", err)
		p.advance(time.Hour)
		p.export(bySubject("changes"))
		p.publish(1, 2)
		p.await(counts{reduced: 3})
		m, err := p.js.GetMsg("REDUCED_OUT", 1)
		if err != nil || !m.Time.Equal(morning) || m.Header.Get(nats.MsgIdHdr) != "first" {
			p.T.Errorf("the first result is %+v: %v", m, err)
		}
		p.hub.Start()
		p.expect("1", "2")
	})
}

func TestMQTTReadingsStayForAWeek(t *testing.T) {
	run(t, bySubject(hourly), func(p *plant) {
		socket, err := p.edge.Dial(1883)
		p.Must("dial", err)
		device := mqtttest.Dial(p.T, socket, packet.V5, mqtttest.Connect{ClientID: "m1"})
		for i, value := range []string{"0.1", "0.2", "0.3", "secret", "0.4"} {
			device.Publish(mqtttest.Message{Topic: "plant/m1/temp", Payload: value, QoS: byte(i % 3)})
		}
		device.Disconnect()
		l := p.await(counts{reduced: 5, open: 4})
		if !l.Readings.Unreadable.Recent(time.Now()) || l.Readings.LastUnreadable.Seq != 4 {
			p.T.Errorf("the unreadable reading is not reported: %+v", l.Readings)
		}
		p.finish(5)
		p.expect("1/4")
		for name, contents := range p.hub.Snapshot() {
			if strings.Contains(string(contents), "secret") {
				p.T.Errorf("the hub's file %s has a reading", name)
			}
		}
		if st := streamOf(p.edge, "RAW_OUT"); st.State().Msgs != 5 || st.Holds()[0].Rules.Keep() != 7*24*time.Hour {
			p.T.Errorf("the edge keeps %d readings by %+v", st.State().Msgs, st.Holds())
		}
	})
}

func TestRuleTakesItsBacklogFromAnExportThatStays(t *testing.T) {
	const logs = `{subjects: "log.>", to: LOGS}`
	app := nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>", "log.>"}}
	for _, where := range []string{"capture", "former capture", "stream", "former stream"} {
		t.Run(where, func(t *testing.T) {
			run(t, `{subjects: ["plant.>", "log.>"], to: LOGS}`, func(p *plant) {
				if strings.HasSuffix(where, "stream") {
					p.addStream(app)
				}
				p.publish(1)
				p.expectIn("LOGS", "1")
				p.hub.Stop()
				p.publish(10)
				p.publishOn("log.a", "a")
				p.publish(100)
				switch where {
				case "former capture":
					p.addStream(app)
				case "former stream":
					must(p.js.UpdateStream(&nats.StreamConfig{Name: "APP", Subjects: []string{"other"}}))
				}
				p.export(logs + "," + bySubject(hourly))
				p.publishOn("log.a", "b")
				p.publish(1000)
				p.edge.PowerCut()
				p.start()
				p.hub.Start()
				p.finish(3)
				p.expect("1110/3")
				p.expectIn("LOGS", "1", "a", "b")
				if l, failure := p.ledger("LOGS"); l.Stored != 3 || l.Acknowledged() != 3 || failure != "" {
					p.T.Errorf("the other export has %+v; %s", l, failure)
				}
			})
		})
	}
}

func TestLastResultsFollowTheExport(t *testing.T) {
	to := func(stream string) string { return strings.Replace(bySubject(hourly), "OUT", stream, 1) }
	for name, next := range map[string]string{"with a rule": to(`NEXT, keep: "20s"`), "without": `{subjects: "plant.>", to: NEXT}`} {
		t.Run(name, func(t *testing.T) {
			run(t, bySubject(hourly), func(p *plant) {
				p.publish(1)
				p.finish(1)
				p.publish(2, 3)
				p.hub.Stop()
				p.export(to("TYPO"))
				p.export(next)
				p.hub.Start()
				p.expectIn("NEXT", "5/2 partial")
				p.export(bySubject(hourly))
				p.publish(4)
				p.finish(4)
				p.expect("1/1", "4/1")
				p.export(next)
				p.advance(time.Minute)
				p.awaitNoDerivedStream()
				p.expectIn("NEXT", "5/2 partial")
			})
		})
	}
}

func TestRuleRefusesACopy(t *testing.T) {
	run(t, `{stream: COPY, to: OUT, reduce: "changes"}`, func(p *plant) {
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}})
		p.addStream(nats.StreamConfig{Name: "COPY", Mirror: &nats.StreamSource{Name: "APP"}})
		p.publish(1)
		p.awaitFailure("OUT/raw", "is a mirror or has sources")
		p.expect()
	})
}

func TestRuleNoticesNewSources(t *testing.T) {
	run(t, bySubject(hourly), func(p *plant) {
		app := nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}}
		p.addStream(app)
		p.publish(1)
		p.await(counts{reduced: 1, open: 1})
		app.Sources = []*nats.StreamSource{{Name: "OTHER"}}
		must(p.js.UpdateStream(&app))
		p.awaitFailure("OUT/raw", "is a mirror or has sources")
	})
}

func TestHeirSkipsWhatWasReduced(t *testing.T) {
	rule := func(source, to string) string { return fmt.Sprintf(`{%s, to: %s, reduce: %q}`, source, to, hourly) }
	for _, c := range []struct {
		before, after string
		want          []string
	}{
		{"stream: APP", "stream: APP", []string{"1/1 partial", "10/1 partial", "100/1"}},
		{`subjects: "plant.m1.>"`, `subjects: "plant.>"`, []string{"1/1 partial", "10/1", "100/1"}},
	} {
		for _, powerCut := range []bool{false, true} {
			run(t, rule(c.before, "FORMER"), func(p *plant) {
				p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}})
				p.publish(1)
				p.publishOn("plant.m2.temp", 10)
				time.Sleep(time.Minute)
				if powerCut {
					p.edge.PowerCut()
					p.configure(rule(c.after, "OUT"))
					p.start()
				} else {
					p.export(rule(c.after, "OUT"))
				}
				p.publish(100)
				p.finish(3)
				p.expect(c.want...)
			})
		}
	}
}

func TestReturningStreamIsNotReducedAgain(t *testing.T) {
	run(t, raw, func(p *plant) {
		app := nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}}
		p.addStream(app)
		p.publish(1)
		p.expect("1")
		must(p.js.UpdateStream(&nats.StreamConfig{Name: "APP", Subjects: []string{"other"}}))
		p.publish(10)
		p.expect("1", "10")
		p.export(bySubject(hourly))
		must(p.js.UpdateStream(&app))
		p.publish(100)
		p.finish(2)
		p.expect("1", "10", "100/1")
	})
}

func TestDeleteMarkerIsNoReading(t *testing.T) {
	run(t, bySubject(hourly), func(p *plant) {
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}, MaxAge: time.Minute, AllowMsgTTL: true, SubjectDeleteMarkerTTL: time.Hour})
		p.publish(1)
		p.await(counts{reduced: 1, open: 1})
		p.advance(2 * time.Minute)
		time.Sleep(2 * time.Minute)
		if l := p.await(counts{reduced: 2, open: 1}); l.Readings.Skipped != 1 {
			p.T.Errorf("the readings are %+v", l.Readings)
		}
		p.publish(2)
		var tried dryrun.Report
		p.Must("try the rule", p.edge.Do(dryrun.Command, dryrun.Request{Rule: hourly, Stream: "APP"}, &tried))
		if tried.Readings.Msgs != 1 {
			p.T.Errorf("a dry run takes %d readings", tried.Readings.Msgs)
		}
	})
}

func TestNoChangeLeavesOnceTheFileHasSummaries(t *testing.T) {
	for _, first := range []string{"OUT", "FORMER"} {
		run(t, strings.Replace(bySubject("changes"), "OUT", first, 1), func(p *plant) {
			p.hub.Stop()
			p.publish(1, 2, 3)
			time.Sleep(time.Second)
			p.export(bySubject(hourly))
			p.publish(4)
			p.advance(2 * time.Hour)
			p.hub.Start()
			p.expect("4/1")
			p.edge.PowerCut() // before the acknowledgement is saved
			p.start()
			p.publish(5)
			p.advance(2 * time.Hour)
			p.expect("4/1", "5/1")
			p.Await("the loss", func() error {
				if l, _ := p.ledger("OUT"); l.Lost[fleet.Rejected].Msgs != 3 || l.Stored != 2 || l.Acknowledged() != 5 {
					return fmt.Errorf("got %+v", l)
				}
				return nil
			})
		})
	}
}

func TestOldChangesGoFirst(t *testing.T) {
	changes := func(to string) string { return strings.Replace(bySubject("changes"), "OUT", to, 1) }
	for _, last := range []string{changes("OUT"), raw} {
		run(t, changes("Z"), func(p *plant) {
			p.hub.Stop()
			var want []string
			for i, next := range []string{changes("A"), last, last} {
				for k := range 4 - i { // each fills a batch
					want = append(want, fmt.Sprint("v", i, k, strings.Repeat(" ", 9000*(2-i))))
					p.publish(want[len(want)-1])
				}
				time.Sleep(time.Second)
				p.advance(time.Second)
				p.export(next)
			}
			p.hub.Start()
			p.expect(want...)
		})
	}
}

func TestRulesAreMergedAndSplit(t *testing.T) {
	rule := func(subjects, to string) string {
		return fmt.Sprintf(`{subjects: %q, to: %s, reduce: %q}`, subjects, to, hourly)
	}
	split := rule("plant.m1.>", "OUT") + "," + rule("plant.m2.>", "OTHER")
	run(t, "", func(p *plant) {
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}})
		p.export(split)
		p.publish(1)
		p.finish(1)
		p.publishOn("plant.m2.temp", 10) // after the first rule's position
		p.advance(2 * time.Hour)
		p.expectIn("OTHER", "10/1")
		p.export(bySubject(hourly))
		p.publishOn("plant.m2.temp", 100)
		p.advance(2 * time.Hour)
		p.expect("1/1", "100/1")
		p.export(rule("plant.m1.>", "OUT"))
		time.Sleep(time.Minute)
		p.export(rule("plant.m1.>", "OUT") + "," + rule("plant.m2.>", "THIRD"))
		p.publishOn("plant.m2.temp", 1000)
		p.advance(2 * time.Hour)
		p.expectIn("THIRD", "1000/1")
	})
}

// A rule that is behind skips nothing when another one of the same readings ends.
func TestOtherRuleEnds(t *testing.T) {
	for _, next := range []string{"plant.m1.>", "plant.>"} {
		sums := func(subjects string) string {
			return fmt.Sprintf(`{subjects: %q, to: OUT, reduce: %q}`, subjects, hourly)
		}
		run(t, "", func(p *plant) {
			p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}})
			p.export(sums("plant.m1.>") + `, {stream: APP, to: LATEST, reduce: changes}`)
			p.publish(1)
			time.Sleep(time.Minute)
			p.publish(10, 100)
			time.Sleep(time.Second) // only the changes are in a record
			p.edge.PowerCut()
			p.configure(sums(next))
			p.start()
			p.publish(1000)
			p.finish(4)
			p.expect("1111/4")
		})
	}
}

func TestLedgerFollowsAMoveToAnotherAccount(t *testing.T) {
	run(t, bySubject(hourly), func(p *plant) {
		p.publish(1, 2)
		p.edge.Stop()
		p.edge.EditStore(func(dir string) { must(catalog.MoveStreams(dir, "$G", "A", "")) })
		p.edge.Configure(`accounts { A { jetstream: enabled, users: [{ user: u, password: p }] } }, no_auth_user: u
			exports: [`+strings.Replace(bySubject(hourly), "{", "{account: A, ", 1)+"]", "")
		p.start()
		p.publish(10)
		p.finish(3)
		p.expect("3/2 partial", "10/1")
	})
}
