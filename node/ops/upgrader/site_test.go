package upgrader_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/hub/rollout"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/release"
	"petiole/node/ops/launcher"
	"petiole/node/uplink"
	"petiole/test/scenario"
)

// pair is a real hub and a real edge, which exports the memory stream M and imports JOBS. The shop
// plays only the edge's process.
type pair struct {
	*scenario.Site
	shop      *shop
	hub, edge *scenario.Machine
	office    nats.JetStreamContext // at the hub
}

const (
	streams = "exports: [{ stream: M, to: SALES }]\nimports: [{ stream: JOBS }]\n"
	port    = "mqtt { port: 1883 }\n" // needs a restart
)

var consent = fmt.Sprintf("link { upgrades: [%s] }\n", ownerKey)

func inPair(t *testing.T, script func(*pair)) {
	scenario.Run(t, 1, func(at *scenario.Site) {
		p := &pair{Site: at, shop: newShop(at.T, 0), hub: at.Hubs("", "hub")[0], edge: at.Edge(consent, "shop")}
		p.addStream(p.hub, nats.StreamConfig{Name: "JOBS"})
		p.office = p.addStream(p.hub, nats.StreamConfig{Name: "SALES"})
		token, err := p.hub.Invite("shop", registry.Rights{Streams: []string{"SALES"}, Extra: plan.Rights{Read: []plan.Import{{Stream: "JOBS"}}}})
		at.Must("invite", err)
		at.Must("join", p.edge.Join(token))
		p.shop.store = launcher.Store{FS: p.edge.Disk, Root: p.edge.Disk.Dir}
		p.edge.Configure(consent+streams, "")
		p.relaunch()
		time.Sleep(5 * time.Second)
		script(p)
	})
}

func (p *pair) addStream(m *scenario.Machine, c nats.StreamConfig) nats.JetStreamContext {
	js, err := p.Connect(m, nats.NoReconnect()).JetStream()
	p.Must("connect", err)
	_, err = js.AddStream(&c)
	p.Must("create "+c.Name, err)
	return js
}

func (p *pair) till() nats.JetStreamContext {
	return p.addStream(p.edge, nats.StreamConfig{Name: "M", Storage: nats.MemoryStorage})
}

func (p *pair) relaunch() {
	p.edge.Stop()
	p.shop.launch()
	if trial := p.shop.trial; trial != nil {
		st, err := p.shop.store.Load()
		p.Must("read the state", err)
		trial.Fallback = st.Upgrade.Fallback
	}
	p.edge.SetProgram(uplink.UpgradableEdge(p.shop))
	p.edge.Start()
}

// serveRestart plays the service manager.
func (p *pair) serveRestart() {
	select {
	case <-p.edge.Node().Restarting():
		p.relaunch()
	case <-time.After(2 * time.Minute):
		p.T.Fatalf("the edge does not restart: %+v", p.edge.Node().Status().Upgrade)
	}
}

func (p *pair) order() {
	var b bytes.Buffer
	m := release.Manifest{Version: "2.0.0", From: "1.0.0", Trial: 30 * time.Second} // a full hub waits before it refuses
	p.Must("sign", release.Write(&b, m, ownerSeed, map[string][]byte{release.Platform: []byte("program")}))
	file, err := release.Open(bytes.NewReader(b.Bytes()), int64(b.Len()))
	p.Must("open the release", err)
	_, err = rollout.Begin(p.hub.Do, file, "shop", "")
	p.Must("order", err)
}

// want waits until the hub reports that state for the edge.
func (p *pair) want(state fleet.UpgradeState, reason string) {
	p.T.Helper()
	p.Await(string(state), func() error {
		var r fleet.Rollout
		p.Must("progress", p.hub.Do(rollout.ProgressCommand, nil, &r))
		if e := r.Edges[0]; e.State != state || !strings.Contains(e.Reason, reason) {
			return fmt.Errorf("%+v", e)
		}
		return nil
	})
}

func (p *pair) wantTrouble(m *scenario.Machine, text string) {
	p.T.Helper()
	time.Sleep(time.Minute)
	st, err := m.Status()
	p.Must("status", err)
	if got := fmt.Sprint(st.Troubles()); !strings.Contains(got, text) {
		p.T.Errorf("%s: %s, want %q", m.Name, got, text)
	}
}

func TestRestartDrainsMemoryStreams(t *testing.T) {
	inPair(t, func(p *pair) {
		p.Net.SetDelay(150 * time.Millisecond)
		p.till()
		till, err := p.Connect(p.edge, nats.NoReconnect(), nats.InProcessServer(p.edge.Node().Broker)).JetStream() // without the delay
		p.Must("connect", err)
		sold := make(chan uint64, 1)
		go func() {
			for n := uint64(0); ; n++ {
				if _, err := till.Publish("M", nil); err != nil {
					sold <- n
					return
				}
				time.Sleep(20 * time.Millisecond)
			}
		}()
		p.order()
		p.serveRestart()
		p.want(fleet.UpgradeDone, "")
		info, err := p.office.StreamInfo("SALES")
		p.Must("count", err)
		if n := <-sold; n == 0 || info.State.Msgs < n {
			p.T.Errorf("the hub has %d of %d messages", info.State.Msgs, n)
		}
	})
}

func TestRefusalsByTheHubFailNoTrial(t *testing.T) {
	inPair(t, func(p *pair) {
		p.order()
		p.serveRestart()
		p.Must("delete", p.office.DeleteStream("JOBS"))
		_, err := p.office.UpdateStream(&nats.StreamConfig{Name: "SALES", MaxMsgs: 1, Discard: nats.DiscardNew})
		p.Must("limit", err)
		for range 2 {
			_, err := p.till().Publish("M", nil)
			p.Must("publish", err)
		}
		p.want(fleet.UpgradeDone, "")
		if st := p.edge.Node().Status(); !st.Hub.Exports[0].Failing || st.Imports[0].Error == "" {
			p.T.Errorf("the hub refuses nothing: %+v, %+v", st.Hub.Exports, st.Imports)
		}
	})
}

func TestEditsThatNeedARestart(t *testing.T) {
	inPair(t, func(p *pair) {
		p.edge.Configure(consent+streams+port, "")
		p.order()
		p.want(fleet.UpgradeWaiting, "not applied")
		p.edge.Configure(consent+streams, "")
		p.serveRestart()

		// A refused reload still withdraws the consent, and that ends the turn.
		p.edge.Configure(streams+port, "")
		if p.edge.Reload() == nil {
			p.T.Fatal("the reload has succeeded")
		}
		p.serveRestart()
		p.want(fleet.UpgradeOff, "")
	})
}

func TestDowngradesAreNotWell(t *testing.T) {
	inPair(t, func(p *pair) {
		p.order()
		p.serveRestart()
		p.relaunch()
		p.wantTrouble(p.edge, "the upgrade to 2.0.0 has failed")
		p.order()
		p.serveRestart()
		p.want(fleet.UpgradeDone, "")
		p.Must("pause", p.hub.Do(rollout.StopCommand, nil, &fleet.Rollout{}))
		p.Must("lose the release", p.shop.store.Prune(launcher.State{}))
		p.relaunch()
		p.wantTrouble(p.edge, "install the package of 2.0.0")
		p.wantTrouble(p.hub, "install the package of 2.0.0")
	})
}

func (p *pair) set(edit registry.Edit) {
	p.T.Helper()
	p.Must("change the plan", p.hub.Set("shop", edit))
	time.Sleep(3 * time.Second)
}

// The hub changes an edge's rights at once, so the edge must not wait with its half of an edit.
func TestPlansApplyDuringATrial(t *testing.T) {
	inPair(t, func(p *pair) {
		up := registry.Rights{Live: []plan.Live{{Up: "alarm"}}}
		alarms, err := p.Connect(p.hub).SubscribeSync("*.alarm")
		p.Must("subscribe", err)
		p.set(registry.Edit{Manage: new(true), Entries: up, Prefix: new("north")})
		p.order()
		p.serveRestart()
		p.set(registry.Edit{Manage: new(false), Entries: up, Prefix: new("south")})
		p.Must("publish", p.Connect(p.edge, nats.NoReconnect()).Publish("alarm", nil))
		if m, err := alarms.NextMsg(time.Second); err != nil || m.Subject != "south.alarm" {
			p.T.Errorf("the hub gets %v, %v", m, err)
		}
		n := p.edge.Node()
		if st := n.Status(); n.Config().LinkSettings().Manage || st.Plan.State != plan.Applied || st.Upgrade.State != fleet.UpgradeTrying {
			p.T.Errorf("%+v, %+v", st.Plan, st.Upgrade)
		}
		p.want(fleet.UpgradeDone, "")
	})
}

// publishNoise publishes n messages of 1 kB that do not compress.
func (p *pair) publishNoise(js nats.JetStreamContext, subject string, n int) {
	for range n {
		data := make([]byte, 1000)
		for i := range data {
			data[i] = byte(p.Rand.Uint32())
		}
		_, err := js.Publish(subject, data)
		p.Must("publish", err)
	}
}

func TestFullImportFailsNoTrial(t *testing.T) {
	inPair(t, func(p *pair) {
		p.edge.Configure(consent+strings.Replace(streams, "JOBS", "JOBS, max_bytes: 100KB", 1), "")
		p.Must("limit the import", p.edge.Reload())
		p.order()
		p.serveRestart()
		p.publishNoise(p.office, "JOBS", 200)
		p.want(fleet.UpgradeDone, "")
		if st := p.edge.Node().Status(); st.Imports[0].Error == "" {
			p.T.Errorf("the import is not full: %+v", st.Imports)
		}
	})
}

func TestYoungBacklogDelaysTheRestart(t *testing.T) {
	inPair(t, func(p *pair) {
		p.edge.Configure(strings.Replace(consent, "}", `, rate: "64kbit/s", plan: ask }`, 1)+streams, "")
		p.Must("set the rate", p.edge.Reload())
		till := p.till()
		p.order()
		p.want(fleet.UpgradeWaiting, "accept")
		p.publishNoise(till, "M", 300)
		p.Must("accept", p.edge.Do(uplink.AcceptUpgradeCommand, "", new(string)))
		p.want(fleet.UpgradeWaiting, "memory stream")
		p.publishNoise(till, "M", 1) // clients are still served
		p.serveRestart()
		info, err := p.office.StreamInfo("SALES")
		p.Must("count", err)
		if info.State.Msgs != 301 {
			p.T.Errorf("the hub has %d of 301 messages", info.State.Msgs)
		}
	})
}

func TestUsedUpBudgetFailsNoTrial(t *testing.T) {
	inPair(t, func(p *pair) {
		p.addStream(p.edge, nats.StreamConfig{Name: "COPY", Mirror: &nats.StreamSource{Name: "JOBS", External: &nats.ExternalStream{APIPrefix: "$JS.hub.API"}}})
		p.edge.Configure(strings.Replace(consent, "}", ", monthly: 1MB, plan: ask }", 1)+streams, "")
		p.Must("set the budget", p.edge.Reload())
		p.order()
		p.want(fleet.UpgradeWaiting, "accept")
		p.Await("use the budget up", func() error {
			if strings.Contains(p.edge.Node().Status().Imports[0].Paused, fleet.Exhausted) {
				return nil
			}
			for range 10 {
				job := make([]byte, 5000)
				for i := range job {
					job[i] = byte(p.Rand.Uint32())
				}
				_, err := p.office.Publish("JOBS", job)
				p.Must("publish", err)
			}
			return errors.New("the import runs")
		})
		p.Must("accept", p.edge.Do(uplink.AcceptUpgradeCommand, "", new(string)))
		p.serveRestart()
		p.want(fleet.UpgradeDone, "")
	})
}

// A backup from before the upgrade has no trace of it, so only the hub can notice the downgrade.
func TestRestoreIsADowngrade(t *testing.T) {
	inPair(t, func(p *pair) {
		backup, err := p.edge.Backup()
		p.Must("back up", err)
		p.order()
		p.serveRestart()
		p.want(fleet.UpgradeDone, "")
		p.Must("pause", p.hub.Do(rollout.StopCommand, nil, &fleet.Rollout{}))
		p.edge.Stop()
		p.hub.Stop()
		p.hub.Start()
		p.edge.Restore(backup)
		p.shop.store = launcher.Store{FS: p.edge.Disk, Root: p.edge.Disk.Dir}
		p.shop.launch()
		p.edge.Start()
		p.wantTrouble(p.hub, "install the package of 2.0.0")
	})
}

func TestUnsuitableStreamFailsNoTrial(t *testing.T) {
	inPair(t, func(p *pair) {
		p.order()
		p.serveRestart()
		p.Must("delete", p.office.DeleteStream("JOBS"))
		p.addStream(p.hub, nats.StreamConfig{Name: "JOBS", Retention: nats.InterestPolicy})
		p.want(fleet.UpgradeDone, "")
		if st := p.edge.Node().Status(); !strings.Contains(st.Imports[0].Error, "interest") {
			p.T.Errorf("the import works: %+v", st.Imports)
		}
	})
}

// The release overlooks the exports, and the owner's typo delays the rollback.
func TestReleaseWithoutAnExport(t *testing.T) {
	inPair(t, func(p *pair) {
		p.till()
		time.Sleep(5 * time.Second)
		p.order()
		<-p.edge.Node().Restarting()
		p.edge.Configure(consent+"imports: [{ stream: JOBS }]", "")
		p.relaunch()
		p.edge.Configure(consent+"typo {", "")
		p.shop.set(func() { p.shop.checks = map[string]error{"1.0.0": errors.New("typo")} })
		time.Sleep(time.Minute)
		p.wantTrouble(p.edge, fleet.RollbackWaits)
		p.wantTrouble(p.hub, fleet.RollbackWaits)
		p.edge.Configure(consent+streams, "")
		p.shop.set(func() { p.shop.checks = nil })
		p.serveRestart()
		p.want(fleet.UpgradeFailed, "a part is missing")
	})
}
