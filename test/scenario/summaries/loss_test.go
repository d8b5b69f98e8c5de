package summaries

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet"
)

func TestReplacedReadingsAreLost(t *testing.T) {
	run(t, "", func(p *plant) {
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}, MaxMsgsPerSubject: 2})
		p.addStream(nats.StreamConfig{Name: "REDUCED_OUT"}) // makes the rule wait
		p.export(bySubject(hourly))
		p.publish(1, 2, 3, 4, 5)
		p.Must("delete", p.js.DeleteStream("REDUCED_OUT"))
		if l := p.await(counts{reduced: 2, open: 2, lost: 3}); !l.Lost[fleet.Dropped].Recent(time.Now()) {
			p.T.Errorf("the causes are %+v", l.Lost)
		}
	})
}

func TestStreamIsDeletedJustBeforeAPowerCut(t *testing.T) {
	for row, export := range map[string]string{"OUT": raw, "OUT/raw": `{stream: APP, to: OUT, reduce: "` + hourly + `"}`} {
		for _, pause := range []time.Duration{0, time.Second} {
			run(t, export, func(p *plant) {
				p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}})
				time.Sleep(time.Minute)
				p.hub.Stop()
				p.publish(1, 2)
				p.Must("delete", p.js.DeleteStream("APP"))
				time.Sleep(pause)
				p.edge.PowerCut()
				p.start()
				p.Await("an exact count in "+row, func() error {
					l, failure := p.ledger(row)
					if lost := l.Lost[fleet.Deleted]; lost.Unknown || lost.Msgs+l.Stored != 2 || l.Stored != l.Readings.Reduced() {
						return fmt.Errorf("got %+v; %s", l, failure)
					}
					return nil
				})
			})
		}
	}
}

func TestLostChangeIsRepeated(t *testing.T) {
	run(t, bySubject("changes"), func(p *plant) {
		p.publish("closed")
		p.finish(1)
		p.hub.Stop()
		p.publish("open")
		p.await(counts{reduced: 2})
		p.Must("purge", p.js.PurgeStream("REDUCED_OUT"))
		p.edge.PowerCut()
		p.start()
		p.hub.Start()
		p.publishOn("plant.m2.temp", "linked")
		p.expect("closed", "linked")
		p.publish("open", "open")
		p.edge.Stop()
		p.start()
		p.publish("open", "ajar")
		p.expect("closed", "linked", "open", "ajar")
	})
}

// The edge has room for less than a second of readings.
func TestRuleGivesWayOnASmallEdge(t *testing.T) {
	for _, rule := range []string{bySubject(hourly), bySubject("changes"), `{subjects: "plant.>", to: OUT, keep: "7d", reduce: "` + hourly + `"}`} {
		run(t, "", func(p *plant) {
			p.edge.Stop()
			p.limits = "max_file_store: 1MB"
			p.configure(`{subjects: "sale.>", to: SALES, keep: "30d"},` + rule)
			p.start()
			p.publishOn("sale.a", 1, 2)
			p.expectIn("SALES", "1", "2")
			for i := range 60 {
				p.advance(time.Second)
				p.publish(fmt.Sprint(i, strings.Repeat(" ", 40_000)))
				time.Sleep(30 * time.Millisecond)
			}
			p.finish(60)
			if n := streamOf(p.edge, "EXPORT_SALES").State().Msgs; n != 2 {
				p.T.Errorf("%s: the edge keeps %d of 2 sales", rule, n)
			}
		})
	}
}

func TestValueIsRepeatedIfTheHubMayHaveAnother(t *testing.T) {
	for name, c := range map[string]struct {
		event func(*plant)
		want  []string
	}{
		"a copy of the store": {func(p *plant) {
			p.edge.Stop()
			image := p.edge.Snapshot()
			p.start()
			p.publish("open")
			p.expect("shut", "open")
			p.edge.Stop()
			p.edge.ReplaceDisk(image)
			p.start()
		}, []string{"shut", "open", "shut"}},
		"a new prefix": {func(p *plant) {
			p.export(`{subjects: "plant.>", to: OUT, prefix: new, reduce: changes}`)
		}, []string{"shut", "shut"}},
		"a new join": {func(p *plant) {
			p.Must("join", p.edge.Join(must(p.hub.Replace("plant"))))
		}, []string{"shut", "shut"}},
		"a rejection": {func(p *plant) {
			office := must(p.Connect(p.hub).JetStream())
			cfg := must(office.StreamInfo("OUT")).Config
			cfg.MaxMsgSize = 4
			must(office.UpdateStream(&cfg))
			p.publishOn("plant.m2.temp", "too long")
		}, []string{"shut", "shut"}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, bySubject("changes"), func(p *plant) {
				p.publish("shut")
				p.expect("shut")
				c.event(p)
				time.Sleep(time.Minute)
				p.publish("shut", "shut", "ajar")
				p.expect(append(c.want, "ajar")...)
			})
		})
	}
}

func TestReadingsInMemoryAreReducedSoon(t *testing.T) {
	run(t, bySubject(hourly), func(p *plant) {
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}, Storage: nats.MemoryStorage})
		time.Sleep(time.Minute)
		p.publish(1, 2)
		time.Sleep(time.Second)
		p.edge.Kill()
		p.start()
		p.finish(2)
		p.expect("3/2")
		p.awaitFailure("OUT/raw", "memory stream")
	})
}

func TestOutageOutlastsMaxAge(t *testing.T) {
	run(t, bySubject(hourly), func(p *plant) {
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}, MaxAge: time.Hour})
		time.Sleep(time.Minute)
		p.publish(1, 2)
		time.Sleep(time.Second)
		if l, _ := p.ledger("OUT/raw"); l.Stored != 2 { // at the start, the expiry would race the reducer
			p.T.Errorf("%d of 2 readings are reduced", l.Stored)
		}
		p.edge.PowerCut()
		p.advance(2 * time.Hour)
		p.start()
		p.expect("3/2")
	})
}

// The ledger on disk has the readings as waiting, and the stream no longer keeps them for the rule.
func TestStreamGivesUpItsSubjectsJustBeforeAPowerCut(t *testing.T) {
	run(t, "", func(p *plant) {
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}})
		p.addStream(nats.StreamConfig{Name: "REDUCED_OUT"}) // makes the rule wait
		p.export(bySubject(hourly))
		p.publish(1, 2)
		p.edge.Stop()
		p.start()
		must(p.js.UpdateStream(&nats.StreamConfig{Name: "APP", Subjects: []string{"other"}}))
		p.Must("delete", p.js.DeleteStream("REDUCED_OUT"))
		p.await(counts{reduced: 2, open: 2})
		p.edge.PowerCut()
		p.start()
		p.await(counts{reduced: 2, open: 2})
	})
}
