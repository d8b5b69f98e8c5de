package scenario_test

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/storetest"
	"petiole/node/ops/admin"
	"petiole/sync/transport"
	"petiole/test/scenario"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

// shop is an edge with a till that publishes its sales.
type shop struct {
	*scenario.Machine
	transport string
	till      nats.JetStreamContext
	sold      []string // the acknowledged sales
}

func (sh *shop) subject() string { return "pos." + sh.Name }

// openShop starts an edge that joins the hub over one transport, and exports its sales.
func openShop(s *scenario.Site, hub *scenario.Machine, name, via string) *shop {
	sh := &shop{Machine: s.Edge("link { carrier: "+via+" }", name), transport: via}
	token, err := hub.Invite(name, registry.Rights{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}})
	s.Must("invite "+name, err)
	s.Must("join as "+name, sh.Join(token))
	sh.till, err = s.Connect(sh.Machine).JetStream()
	s.Must("open a till", err)
	return sh
}

// sell publishes ten sales, and repeats each until it is acknowledged.
func (sh *shop) sell(s *scenario.Site) {
	for range 10 {
		sale := fmt.Sprint(sh.Name, "-", len(sh.sold))
		s.Await("publish "+sale, func() error {
			_, err := sh.till.Publish(sh.subject(), []byte(sale), nats.MsgId(sale))
			return err
		})
		sh.sold = append(sh.sold, sale)
	}
}

// linked returns an error unless the edge's status shows a link over its transport.
func (sh *shop) linked() error {
	st, err := sh.Status()
	if err == nil && (st.Hub == nil || !st.Hub.Connected || st.Hub.Transport != sh.transport) {
		err = fmt.Errorf("the link is %+v", st.Hub)
	}
	return err
}

// stored returns the hub's sales by subject.
func stored(js nats.JetStreamContext) (map[string][]string, error) {
	info, err := js.StreamInfo("SALES")
	if err != nil {
		return nil, err
	}
	sales := map[string][]string{}
	for seq := range info.State.LastSeq {
		m, err := js.GetMsg("SALES", seq+1)
		if err != nil {
			return nil, err
		}
		sales[m.Subject] = append(sales[m.Subject], string(m.Data))
	}
	return sales, nil
}

// Each acknowledged sale reaches the hub once and in order, through a cut, kills and power cuts.
func TestSalesArriveOnce(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		t.Run(fmt.Sprint(len(nodes), " nodes"), func(t *testing.T) {
			scenario.Run(t, 1, func(s *scenario.Site) { salesArriveOnce(s, s.Hubs("", nodes...)) })
		})
	}
}

func salesArriveOnce(s *scenario.Site, hubs []*scenario.Machine) {
	office, err := s.Connect(hubs[0]).JetStream()
	s.Must("open the office", err)
	s.Await("create the hub's stream", func() error {
		_, err := office.AddStream(&nats.StreamConfig{Name: "SALES", Replicas: len(hubs)})
		return err
	})
	shops := []*shop{openShop(s, hubs[0], "north", transport.QUIC), openShop(s, hubs[len(hubs)-1], "south", transport.TCP)}
	sell := func() {
		for _, sh := range shops {
			sh.sell(s)
		}
	}
	sold := func() map[string][]string {
		return map[string][]string{shops[0].subject(): shops[0].sold, shops[1].subject(): shops[1].sold}
	}
	awaitAtHub := func(what string, want map[string][]string) {
		s.Await(what, func() error {
			got, err := stored(office)
			if err == nil && !reflect.DeepEqual(got, want) {
				err = fmt.Errorf("the hub has %v, want %v", got, want)
			}
			return err
		})
	}
	sell()
	beforeCut := sold()
	awaitAtHub("the first sales", beforeCut)

	for _, sh := range shops {
		s.Must("status of "+sh.Name, sh.linked())
		s.Cut(sh.Machine, hubs...)
	}
	sell()
	shops[0].Kill()
	if _, err := shops[0].Status(); !errors.Is(err, admin.ErrNotRunning) {
		s.T.Errorf("status of a killed edge: %v", err)
	}
	shops[0].Start()
	sell()
	time.Sleep(time.Minute)
	awaitAtHub("nothing new across the cut", beforeCut)

	s.Net.Heal()
	for _, sh := range shops {
		s.Await("the link of "+sh.Name, sh.linked)
	}
	sell()
	hubs[0].Kill() // the last sales are still on their way
	sell()
	shops[1].PowerCut()
	hubs[0].Start()
	shops[1].Start()
	sell()
	awaitAtHub("all sales", sold())

	for _, m := range append([]*scenario.Machine{shops[0].Machine, shops[1].Machine}, hubs...) {
		s.Await("a clean status of "+m.Name, func() error {
			st, err := m.Status()
			if troubles := st.Troubles(); err == nil && len(troubles) > 0 {
				err = fmt.Errorf("%v", troubles)
			}
			return err
		})
	}
	awaitAtHub("no sale twice", sold())
	for _, sh := range shops {
		sh.Stop()
	}
	hubs[0].Stop()
}

// An edge waits for its acknowledgements and for its last report. Both must leave it time to close its link.
func TestStopOnADeadLine(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hub := s.Hubs("", "hub")[0]
		sh := openShop(s, hub, "north", transport.QUIC)
		sh.sell(s)
		time.Sleep(5 * time.Second)
		s.Must("link", sh.linked())
		s.Cut(sh.Machine, hub)
		sh.sell(s)
		time.Sleep(100 * time.Millisecond)
		began := time.Now()
		sh.Stop()
		if took := time.Since(began); took < time.Second || took >= 2*time.Second {
			s.T.Errorf("the stop took %v; a link that needs 2 s is abandoned", took)
		}
	})
}
