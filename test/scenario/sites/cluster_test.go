package sites

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/hub/nodes"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/node/uplink"
	"petiole/test/scenario"
)

const systemAccount = "system_account: SYS, accounts { SYS { users: [{ user: sys, password: sys }] } }"

// shop is the site leeds.
type shop struct {
	*world
	nodes []*scenario.Machine
}

// addShop adds a shop that exports its own stream SALES.
func (w *world) addShop(sales nats.StreamConfig, nodes ...string) *shop {
	s := &shop{w, w.Hubs(systemAccount, nodes...)}
	sales.Name, sales.Subjects, sales.Replicas, sales.Duplicates = "SALES", []string{"pos.>"}, cmp.Or(sales.Replicas, len(nodes)), time.Hour
	w.Await("add SALES", func() error { return errorOf(w.js(s.nodes[0]).AddStream(&sales)) })
	w.join(s.nodes[0], w.office, "leeds", exporting("SALES"))
	return s
}

func runShop(t *testing.T, sales nats.StreamConfig, script func(*shop)) {
	run(t, func(w *world) { script(w.addShop(sales, "a", "b", "c")) })
}

// link leader waits until one of the running nodes holds the link.
func (s *shop) holder() (holder *scenario.Machine) {
	s.T.Helper()
	s.Await("a holder", func() error {
		for _, holder = range s.nodes {
			if n := holder.Node(); n != nil && (len(s.nodes) == 1 || n.Cluster().Meta().Leader == holder.Name && n.Status().LinkLeader == holder.Name) {
				return nil
			}
		}
		return errors.New("there is none")
	})
	return holder
}

// roles returns the link leader, and the other two nodes.
func (s *shop) roles() (holder, second, third *scenario.Machine) {
	i := slices.Index(s.nodes, s.holder())
	return s.nodes[i], s.nodes[(i+1)%3], s.nodes[(i+2)%3]
}

func (s *shop) replica(m *scenario.Machine) *jetstream.Stream {
	st, _ := m.Node().Engine.StreamOf("$G", "SALES")
	return st
}

func preferring(m *scenario.Machine) []byte {
	return fmt.Appendf(nil, `{"placement":{"preferred":%q}}`, m.Name)
}

// lead makes m the leader of a stream.
func (s *shop) lead(m *scenario.Machine, stream string) {
	s.T.Helper()
	s.shows("the leader of "+stream, m.Name, func() any {
		_, _ = s.conn(m).Request("$JS.API.STREAM.LEADER.STEPDOWN."+stream, preferring(m), time.Second) // the result shows a failure
		return m.Node().Cluster().Stream("$G", stream).Leader
	})
}

// handTo does what `nats server cluster step-down` does.
func (s *shop) handTo(m *scenario.Machine) {
	s.T.Helper()
	sys := s.Connect(m, nats.UserInfo("sys", "sys"), nats.NoReconnect())
	s.shows("the holder", m.Name, func() any {
		_, _ = sys.Request("$JS.API.META.LEADER.STEPDOWN", preferring(m), time.Second) // the result shows a failure
		return s.holder().Name
	})
}

// wantWhole checks that nothing is lost or doubled, and that everyone says so.
func (s *shop) wantWhole() {
	s.T.Helper()
	s.wantSales()
	s.wantLedger(len(s.sold), 0, 0)
	s.wantPeriod("complete")
	for _, m := range append(s.nodes, s.office) {
		s.wantCheck(m, "[]")
	}
}

func TestLinkMoves(t *testing.T) {
	for name, fault := range map[string]func(s *shop, m *scenario.Machine){
		"stop":      func(_ *shop, m *scenario.Machine) { m.Stop() },
		"power cut": func(_ *shop, m *scenario.Machine) { m.PowerCut() },
		"swap":      func(_ *shop, m *scenario.Machine) { m.PowerCut(); m.ReplaceDisk(nil) },
		"freeze":    func(s *shop, m *scenario.Machine) { s.Net.Host(m.Name).Pause() },
		"isolation": func(s *shop, m *scenario.Machine) { _, b, c := s.roles(); s.Cut(m, b, c) },
		"step-down": func(s *shop, _ *scenario.Machine) { _, b, _ := s.roles(); s.handTo(b) },
	} {
		t.Run(name, func(t *testing.T) {
			runShop(t, nats.StreamConfig{}, func(s *shop) {
				for round := range 3 {
					holder, other, _ := s.roles()
					s.lead([]*scenario.Machine{holder, other}[round%2], "SALES")
					s.sell(other, 80) // more batches than head office keeps chain points of
					if round == 2 {
						s.Cut(s.office, s.nodes...)
						s.sell(other, 5)
					}
					fault(s, holder)
					s.sell(other, 5)
					time.Sleep(10 * time.Second)
					s.Net.Heal()
					s.Net.Host(holder.Name).Resume()
					holder.Start()
					s.wantWhole()
				}
			})
		})
	}
}

func TestStreamChangesItsLeader(t *testing.T) {
	runShop(t, nats.StreamConfig{Retention: nats.WorkQueuePolicy}, func(s *shop) {
		s.Must("empty the queue", s.office.Set("leeds", registry.Edit{Entries: exporting("SALES"), Outbox: new(true)}))
		for _, m := range append(s.nodes, s.nodes...) {
			s.lead(m, "SALES")
			s.sell(m, 20)
		}
		s.wantWhole()
		_, other, _ := s.roles()
		s.shows("the queue", "[0]", func() any { return []uint64{s.replica(other).DurableState().Msgs} })
		s.handTo(other)
		s.sell(other, 1)
		s.wantWhole()
	})
}

func TestHeadOfficeHearsOfEachNode(t *testing.T) {
	runShop(t, nats.StreamConfig{}, func(s *shop) {
		holder, second, third := s.roles()
		s.sell(second, 3)
		s.shows("a standby's status", holder.Name+" true 3", func() any {
			if st := second.Node().Status(); st.Hub != nil {
				return fmt.Sprintln(st.LinkLeader, st.Hub.Connected, st.Hub.Exports[0].Ledger.Stored)
			}
			return nil
		})
		var r uplink.PlanReport
		s.Must("hub plan", second.Do(uplink.PlanCommand, nil, &r))
		if r.Latest.State != plan.Applied || len(r.Plan.Exports) != 1 {
			t.Fatalf("a standby shows the plan %+v", r)
		}
		second.Configure("no such key", "")
		s.wantError(second.Reload(), "")
		s.wantCheck(s.office, string(health.ReloadRefused))
		s.wantCheck(s.office, "Do that at the site.")
		third.PowerCut()
		s.wantCheck(s.office, string(health.NodeOffline))
		time.Sleep(time.Minute) // the routes report the node too
		if list := s.row().Conditions.Filter(func(c health.Condition) bool { return c.Code == health.NodeOffline }); len(list) != 1 {
			s.T.Errorf("head office lists one dead node as %v", list)
		}
		s.Cut(holder, s.office)
		s.wantCheck(s.office, "nats server cluster step-down")
		s.handTo(second)
		s.sell(second, 1)
		s.wantSales()
	})
}

func TestLossesAndRefusalsOutliveTheHolder(t *testing.T) {
	runShop(t, nats.StreamConfig{MaxMsgs: 10, MaxMsgSize: 200}, func(s *shop) {
		s.Must("let the limit drop", s.office.Set("leeds", registry.Edit{Entries: exporting("SALES"), OnFull: new(string(plan.DropOldest))}))
		quiesce()
		s.sell(s.nodes[0], 4)
		s.wantSales()
		s.Cut(s.office, s.nodes...)
		for range 2 {
			holder, leader, _ := s.roles()
			s.lead(leader, "SALES")
			s.sell(leader, 15)
			for range 2 {
				s.wantError(errorOf(s.js(leader).Publish("pos.sale", make([]byte, 300))), "exceeds")
				time.Sleep(3 * time.Second) // a crash forgets the last seconds' refusals
			}
			holder.PowerCut()
			holder.ReplaceDisk(nil)
			s.sell(leader, 1)
			holder.Start()
			s.Await("the new node", holder.Node().Cluster().Health)
		}
		s.Net.Heal()
		s.wantSales(s.sold[4:26]...)
		s.wantLedger(14, 22, 4)
		s.wantPeriod("gap")
	})
}

// A link leader's replica may lag, because the other two nodes commit without it.
func TestMarkWaitsForTheStreamsLeader(t *testing.T) {
	runShop(t, nats.StreamConfig{}, func(s *shop) {
		holder, leader, _ := s.roles()
		s.lead(leader, "SALES")
		s.sell(leader, 1)
		s.wantWhole()
		s.Cut(holder, leader)
		s.sell(leader, 3)
		for until := time.Now(); time.Since(until) < time.Minute; time.Sleep(time.Second) {
			if state := s.period(until); state == "complete" && s.replica(s.office).DurableState().Msgs != 4 {
				t.Fatal("the period is complete without its sales")
			}
		}
		s.Net.Heal()
		s.wantWhole()
	})
}

// The node that takes over lacks what the former link leader has sent, for a while.
func TestLaggingNodeTakesOver(t *testing.T) {
	runShop(t, nats.StreamConfig{}, func(s *shop) {
		holder, leader, lagging := s.roles()
		s.lead(leader, "SALES")
		s.sell(leader, 3)
		s.wantWhole()
		s.Cut(lagging, leader)
		s.sell(leader, 3)
		s.wantSales()
		s.Cut(holder, s.office)
		s.sell(leader, 3)
		s.handTo(lagging)
		time.Sleep(20 * time.Second)
		s.Net.Heal()
		s.wantWhole()
	})
}

// hang keeps a link leader from giving its link up, as a slow reload does.
func (s *shop) hang(m *scenario.Machine) (wake func()) {
	woken := make(chan struct{})
	go func() { _ = m.Node().Reconfigure(func() error { <-woken; return nil }) }()
	return sync.OnceFunc(func() { close(woken) })
}

func TestDeposedHolderSendsOn(t *testing.T) {
	runShop(t, nats.StreamConfig{}, func(s *shop) {
		former, leader, next := s.roles()
		s.lead(leader, "SALES")
		s.sell(leader, 3)
		s.wantWhole()
		wake := s.hang(former)
		defer wake()
		s.Cut(next, s.office)
		s.handTo(next)
		s.Cut(next, leader)
		s.sell(leader, 3)
		s.wantSales()
		s.Net.Heal()
		s.Cut(next, leader)
		time.Sleep(30 * time.Second) // head office answers with more than the new link leader has
		s.Net.Heal()
		wake()
		s.wantWhole()
	})
}

func TestDeposedHolderStaysAway(t *testing.T) {
	runShop(t, nats.StreamConfig{}, func(s *shop) {
		former, next, _ := s.roles()
		s.sell(next, 3)
		s.wantWhole()
		wake := s.hang(former)
		defer wake()
		s.handTo(next)
		s.shows("the new link", "true", func() any { return next.Node().Status().Hub.Connected })
		since := s.row().Connected
		time.Sleep(6 * time.Minute) // a superseded link dials again after minutes
		if now := s.row().Connected; !now.Equal(since) {
			t.Fatalf("the link of %v was displaced at %v", since, now)
		}
		wake()
		s.sell(next, 3)
		s.wantWhole()
	})
}

// The survivor has the newest meta state, but an older stream. New sales then reuse sequences that head office has.
func TestRecoveryFromAnOlderReplica(t *testing.T) {
	runShop(t, nats.StreamConfig{}, func(s *shop) {
		holder, leader, survivor := s.roles()
		s.lead(leader, "SALES")
		s.sell(leader, 3)
		s.wantWhole()
		s.Cut(survivor, leader)
		s.sell(leader, 3)
		s.wantSales()
		s.Must("save the progress", holder.Node().RestartLink())
		time.Sleep(time.Second)
		holder.PowerCut()
		leader.PowerCut()
		s.Cut(survivor, s.office)
		s.Await("the recovery", func() error { // it is refused until both nodes count as gone
			var done []nodes.Recovery
			err := survivor.Do(nodes.RecoverCommand, nodes.RecoverRequest{Force: true}, &done)
			recovered := func(r nodes.Recovery) bool { return strings.Contains(r.Label, "SALES") && r.Problem == "" }
			if err == nil && !slices.ContainsFunc(done, recovered) {
				return fmt.Errorf("got %+v", done)
			}
			return err
		})
		s.sell(survivor, 5)
		s.Net.Heal()
		s.wantSales()
		s.wantPeriod("gap") // nobody knows what else the dead nodes had
	})
}

func TestMirrorFollowsTheHolder(t *testing.T) {
	runShop(t, nats.StreamConfig{}, func(s *shop) {
		prices, err := s.js(s.office).CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES"})
		s.Must("add the bucket", err)
		s.Must("grant", s.office.Set("leeds", registry.Edit{Entries: registry.Rights{Extra: plan.Rights{Read: []plan.Import{{Stream: "KV_PRICES"}}}}}))
		holder, second, third := s.roles()
		s.Must("mirror", errorOf(s.js(third).CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES", Replicas: 3, Mirror: &nats.StreamSource{Name: "PRICES", Domain: "hub"}})))
		for i, event := range []func(){func() {}, func() { s.lead(second, "KV_PRICES") }, holder.PowerCut} {
			event()
			price := fmt.Sprint("price ", i)
			s.Must("set the price", errorOf(prices.PutString("tea", price)))
			s.shows("the price", price, func() any {
				m, err := s.js(third).GetLastMsg("KV_PRICES", "$KV.PRICES.tea")
				if err != nil {
					return err
				}
				return string(m.Data)
			})
		}
	})
}

func TestClusterNamesWhatItLacks(t *testing.T) {
	runShop(t, nats.StreamConfig{Replicas: 1, Retention: nats.InterestPolicy}, func(s *shop) {
		edit := func(change func(*nats.StreamConfig)) {
			info, err := s.js(s.nodes[0]).StreamInfo("SALES")
			s.Must("read SALES", err)
			change(&info.Config)
			s.Must("edit SALES", errorOf(s.js(s.nodes[0]).UpdateStream(&info.Config)))
		}
		s.wantCheck(s.office, "nats stream edit SALES --retention limits")
		edit(func(c *nats.StreamConfig) { c.Retention = nats.LimitsPolicy })
		s.wantCheck(s.office, "nats stream edit SALES --replicas 3")
		s.sell(s.nodes[1], 2)
		edit(func(c *nats.StreamConfig) { c.Replicas = 3 })
		s.wantWhole()

		s.Must("set", s.office.Set("leeds", registry.Edit{Manage: new(true), Entries: registry.Rights{Plan: plan.Plan{
			Exports: []plan.Export{{Subjects: []string{"temp.>"}, Except: []string{"temp.oil"}, To: "TEMPS"}},
			Imports: []plan.Import{{Stream: "JOBS"}},
			Live:    []plan.Live{{Up: "pos.sale"}, {Up: "alarm.>"}},
		}}}))
		for _, reason := range []string{"without `except`", "the right `read` for JOBS", `live messages on "pos.>"`, "does not carry manage"} {
			s.shows("the refusals", reason, func() any { return s.row().Plan.Refused })
		}
		if n := len(s.row().Plan.Refused); n != 4 {
			t.Errorf("%d entries are refused, want 4", n)
		}
		s.wantCheck(s.office, "a cluster")
		s.sell(s.nodes[2], 2)
		s.wantSales()
	})
}
