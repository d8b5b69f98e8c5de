package scenario_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/transfertest"
	"petiole/test/scenario"
)

const priceStream = "KV_PRICES"

// priceList is a hub's bucket, which shops import.
type priceList struct {
	*scenario.Site
	hubs   []*scenario.Machine
	office nats.JetStreamContext
}

func runPriceList(t *testing.T, nodes []string, script func(*priceList)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		p := &priceList{Site: s, hubs: s.Hubs("", nodes...)}
		p.office = p.client(p.hubs[0])
		p.create()
		p.setPrice("2.00")
		script(p)
	})
}

func (p *priceList) client(m *scenario.Machine) nats.JetStreamContext {
	js, err := p.Connect(m).JetStream()
	p.Must("open JetStream", err)
	return js
}

func (p *priceList) create() {
	p.Await("the bucket", func() error {
		_, err := p.office.CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES", Replicas: len(p.hubs)})
		return err
	})
}

func (p *priceList) put(m *nats.Msg) {
	p.Await("put", func() error {
		_, err := p.office.PublishMsg(m)
		return err
	})
	time.Sleep(time.Second)
}

func (p *priceList) setPrice(price string) {
	p.put(&nats.Msg{Subject: "$KV.PRICES.tea", Data: []byte(price)})
}

// open starts a shop with a small store. Its plan has the given imports.
func (p *priceList) open(name, settings string, imports ...plan.Import) *scenario.Machine {
	m := p.AddEdge(name)
	m.Configure(settings, "max_file: 1MB")
	m.Start()
	token, err := p.hubs[0].Invite(name, registry.Rights{Imports: imports, Extra: plan.Rights{Read: []plan.Import{{Stream: priceStream}}}})
	p.Must("invite", err)
	p.Must("join", m.Join(token))
	return m
}

// wantPrice gives the shops time to follow. An empty price is none.
func (p *priceList) wantPrice(want string, shops ...*scenario.Machine) {
	p.T.Helper()
	time.Sleep(time.Minute)
	for _, shop := range shops {
		got := ""
		m, err := p.client(shop).GetLastMsg(priceStream, "$KV.PRICES.tea")
		if err == nil {
			got = string(m.Data)
		}
		if got != want {
			p.T.Fatalf("tea costs %q at %s (%v), want %q", got, shop.Name, err, want)
		}
	}
}

func (p *priceList) accept(at *scenario.Machine, pattern string) error {
	return at.Do(upkeep.AcceptCommand, upkeep.AcceptRequest{Pattern: pattern, Streams: []string{priceStream}}, &upkeep.AcceptResult{})
}

// backUp saves a single hub's store.
func (p *priceList) backUp() (restore func()) {
	backup, err := p.hubs[0].Backup()
	p.Must("back up", err)
	return func() {
		p.hubs[0].Stop()
		p.hubs[0].Restore(backup)
		p.hubs[0].Start()
	}
}

// flood fills a shop's store, and empties it again.
func (p *priceList) flood(shop *scenario.Machine) {
	till := p.client(shop)
	_, err := till.AddStream(&nats.StreamConfig{Name: "DEBUG"})
	p.Must("add the stream", err)
	for i := 0; i < 100 && err == nil; i++ {
		_, err = till.Publish("DEBUG", make([]byte, 20<<10))
	}
	if err == nil {
		p.T.Fatal("the store does not fill")
	}
	p.Must("delete the stream", till.DeleteStream("DEBUG"))
}

func TestProtectedImportSurvivesAFloodAndTwoRestores(t *testing.T) {
	runPriceList(t, []string{"hub"}, func(p *priceList) {
		center := p.hubs[0]
		p.put(&nats.Msg{Subject: "$KV.PRICES.catalog", Data: make([]byte, 200<<10)})
		leeds := p.open("leeds", "", plan.Import{Stream: priceStream})
		york := p.open("york", "imports: [{ bucket: PRICES }]")
		p.wantPrice("2.00", leeds, york)
		p.Cut(york, center)
		cutPower(york)
		p.flood(york)
		p.wantPrice("2.00", york)
		p.Net.Heal()

		restore := p.backUp()
		p.setPrice("2.20")
		p.wantPrice("2.20", leeds, york)
		york.Stop()
		restore()
		p.setPrice("2.30")
		cutPower(leeds, center)
		p.wantPrice("2.20", leeds)
		wantAlarms(p.Site, "import_held", leeds)
		wantAlarms(p.Site, "link_down import_held", center)
		p.Must("accept", p.accept(center, "*"))
		p.wantPrice("2.30", leeds)
		cutPower(center)
		york.Start()
		p.wantPrice("2.30", york)
		wantAlarms(p.Site, "", center, leeds, york)

		restore = p.backUp() // it has the acceptance
		p.setPrice("2.40")
		york.Stop()
		restore()
		p.setPrice("2.50")
		p.wantPrice("2.40", leeds)
		p.Must("accept", p.accept(center, "leeds"))
		york.Configure("imports: [{ bucket: PRICES, filter: tea }]", "") // a rebuild is held too
		york.Start()
		p.wantPrice("2.50", leeds)
		p.wantPrice("2.40", york)
		wantAlarms(p.Site, "import_held", center, york)
		york.Configure("imports: [{ bucket: PRICES, filter: tea, protect: false }]", "")
		p.Must("reload", york.Reload())
		p.wantPrice("2.50", york)
		wantAlarms(p.Site, "", center, leeds, york)
	})
}

func TestRestoreThatLosesNothingHoldsNothing(t *testing.T) {
	runPriceList(t, []string{"hub"}, func(p *priceList) {
		leeds, york := p.open("leeds", "", plan.Import{Stream: priceStream, Protect: plan.On}), p.open("york", "", plan.Import{Stream: priceStream})
		restore := p.backUp()
		cutPower(p.hubs[0]) // the shops learn an epoch that the backup lacks
		restore()
		wantAlarms(p.Site, "", p.hubs[0], leeds, york)
		p.setPrice("2.20")
		p.wantPrice("2.20", leeds, york)
	})
}

// The stream keeps its identity, and the copy gets no message after the acceptance.
func TestAcceptanceDoesNotCoverTheNextSnapshot(t *testing.T) {
	runPriceList(t, []string{"hub"}, func(p *priceList) {
		leeds, nc := p.open("leeds", "", plan.Import{Stream: priceStream, Protect: plan.On}), p.Connect(p.hubs[0])
		snapshot, err := transfertest.Take(nc, priceStream, nil)
		p.Must("take a snapshot", err)
		p.setPrice("2.20")
		for range 2 {
			p.Must("delete", p.office.DeleteStream(priceStream))
			_, err = snapshot.Restore(nc)
			p.Must("restore", err)
			p.wantPrice("2.20", leeds)
			wantAlarms(p.Site, "import_held", p.hubs[0])
			p.setPrice("2.20")
			p.Must("accept", p.accept(p.hubs[0], "*"))
			wantAlarms(p.Site, "", p.hubs[0])
		}
	})
}

func TestRecreatedBucketInACluster(t *testing.T) {
	runPriceList(t, []string{"a", "b", "c"}, func(p *priceList) {
		leeds, york := p.open("leeds", "", plan.Import{Stream: priceStream, Protect: plan.On}), p.open("york", "", plan.Import{Stream: priceStream, Protect: plan.Off})
		cutPower(p.hubs...)
		wantAlarms(p.Site, "", p.hubs...)
		p.Must("delete", p.office.DeleteStream(priceStream))
		if p.accept(p.hubs[0], "*") == nil || p.accept(p.hubs[0], "ely") == nil {
			t.Error("a missing stream or edge is accepted")
		}
		p.create()
		p.wantPrice("2.00", leeds)
		p.wantPrice("", york)
		var events health.List
		for _, m := range p.hubs {
			st, err := m.Status()
			p.Must("status", err)
			events = append(events, st.Conditions.Failing().Events(health.ImportWentBack)...)
			p.Must("acknowledge", m.Ack(""))
		}
		if text := fmt.Sprint(events); len(events) != 1 || !strings.Contains(text, priceStream) || !strings.Contains(text, ": york.") {
			t.Errorf("the events are %s", text)
		}
		all := append(slices.Clone(p.hubs), leeds)
		wantAlarms(p.Site, "import_held", all...)
		for _, empty := range []func(){
			func() {
				for _, m := range p.hubs { // two of them do not lead the stream
					p.Must("accept", p.accept(m, "*"))
				}
			},
			func() { p.Must("purge", p.office.PurgeStream(priceStream)) },
			func() { p.put(&nats.Msg{Subject: "$KV.PRICES.tea", Header: nats.Header{"KV-Operation": {"DEL"}}}) },
		} {
			empty()
			wantAlarms(p.Site, "import_emptied", all...)
			p.setPrice("2.20")
			wantAlarms(p.Site, "", all...)
		}
	})
}
