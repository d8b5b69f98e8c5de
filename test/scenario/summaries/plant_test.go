package summaries

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/storetest"
	"petiole/node/ops/admin"
	"petiole/storage"
	"petiole/test/scenario"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

var morning = time.Date(2010, 12, 1, 8, 0, 0, 0, time.UTC)

// plant is an edge that exports to the hub's stream OUT. Its clock moves only when a test sets it.
type plant struct {
	*scenario.Site
	edge, hub *scenario.Machine
	limits    string // the edge's JetStream settings
	repeats   uint64 // the surplus of results that finish expects
	clock     atomic.Int64
	client    *nats.Conn
	js        nats.JetStreamContext
}

// bySubject returns an export of the plant's subjects.
func bySubject(rule string) string {
	return fmt.Sprintf(`{subjects: "plant.>", to: OUT, reduce: %q}`, rule)
}

const (
	hourly = "every=1h stats=sum"
	raw    = `{subjects: "plant.>", to: OUT}`
)

func run(t *testing.T, export string, script func(*plant)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		p := &plant{Site: s, hub: s.Hubs("", "hub")[0], edge: s.AddEdge("plant")}
		p.clock.Store(morning.UnixNano())
		p.edge.Now = func() time.Time { return time.Unix(0, p.clock.Load()) }
		p.configure("")
		p.start()
		token, err := p.hub.Invite("plant", registry.Rights{Streams: []string{"*"}})
		s.Must("invite", err)
		s.Must("join", p.edge.Join(token))
		p.export(export)
		script(p)
	})
}

func (p *plant) configure(export string) {
	p.edge.Configure("mqtt { host: 0.0.0.0, port: 1883 }\nexports: ["+export+"]", p.limits)
}

func (p *plant) export(export string) {
	p.T.Helper()
	p.configure(export)
	p.Must("reload", p.edge.Reload())
}

// start starts the edge, and connects a new client.
func (p *plant) start() {
	if p.client != nil {
		p.client.Close()
	}
	p.edge.Start()
	p.client = p.Connect(p.edge)
	var err error
	p.js, err = p.client.JetStream()
	p.Must("use JetStream", err)
}

func (p *plant) advance(d time.Duration) { p.clock.Add(int64(d)) }

const sensor = "plant.m1.temp"

func (p *plant) publish(values ...any) {
	p.T.Helper()
	p.publishOn(sensor, values...)
}

func (p *plant) publishOn(subject string, values ...any) {
	p.T.Helper()
	for _, v := range values {
		_, err := p.js.Publish(subject, fmt.Append(nil, v))
		p.Must("publish", err)
	}
}

func streamOf(m *scenario.Machine, name string) *jetstream.Stream {
	st, _ := m.Node().Engine.StreamOf(accounts.Global, name)
	return st
}

// stored returns the hub's messages.
func (p *plant) stored() []storage.Message { return p.storedIn("OUT") }

func (p *plant) storedIn(stream string) (list []storage.Message) {
	if st := streamOf(p.hub, stream); st != nil {
		p.Must("read the hub's stream", st.Range(1, func(m storage.Message) bool {
			m.Header, m.Data = slices.Clone(m.Header), slices.Clone(m.Data)
			list = append(list, m)
			return true
		}))
	}
	return list
}

type summary struct {
	Start      string
	Seq, Count uint64
	Partial    bool
	Fields     map[string]struct{ Sum json.Number }
}

// expect waits until the hub has exactly these messages. A summary is written as "sum/count".
func (p *plant) expect(want ...string) {
	p.T.Helper()
	p.expectIn("OUT", want...)
}

func (p *plant) expectIn(stream string, want ...string) {
	p.T.Helper()
	p.Await("the hub's messages", func() error {
		var got []string
		for _, m := range p.storedIn(stream) {
			text, s := string(m.Data), summary{}
			if json.Unmarshal(m.Data, &s) == nil {
				text = fmt.Sprint(s.Fields["value"].Sum, "/", s.Count)
			}
			if s.Partial {
				text += " partial"
			}
			got = append(got, text)
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

// ledger returns the sum of the edge's rows for a destination, and what blocks them.
func (p *plant) ledger(to string) (sum fleet.Ledger, failure string) {
	var st admin.Status
	p.Await("the link's status", func() (err error) {
		st, err = p.edge.Status()
		if err == nil && st.Hub == nil {
			err = errors.New("the link restarts")
		}
		return err
	})
	for _, x := range st.Hub.Exports {
		if x.To == to {
			sum.Add(&x.Ledger)
			if x.Failing {
				failure += x.LastError
			}
		}
	}
	return sum, failure
}

// counts is what became of the readings.
type counts struct{ reduced, open, waiting, lost uint64 }

// await waits until the readings' ledger has these counts, and adds up.
func (p *plant) await(want counts) (l fleet.Ledger) {
	p.T.Helper()
	p.Await("the readings' ledger", func() error {
		var failure string
		l, failure = p.ledger("OUT/raw")
		if got := (counts{l.Stored, l.Readings.Open, l.Waiting, l.Lost.Total().Msgs}); got != want || l.Stored != l.Readings.Reduced() {
			return fmt.Errorf("got %+v of %+v, want %+v; %s", got, l.Readings, want, failure)
		}
		return nil
	})
	return l
}

// finish closes all windows, and waits until n readings are reduced and the hub has all results.
func (p *plant) finish(n int) {
	p.T.Helper()
	p.advance(72 * time.Hour)
	p.await(counts{reduced: uint64(n)})
	p.Await("the results' ledger", func() error {
		if l, failure := p.ledger("OUT"); l.Waiting > 0 || l.Acknowledged()+p.repeats != l.Stored || failure != "" {
			return fmt.Errorf("%d of %d are stored; %s", l.Stored, l.Acknowledged(), failure)
		}
		return nil
	})
}
