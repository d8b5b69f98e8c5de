package scenario_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"petiole/hub/fleet/commands/overview"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/tracker"
	"petiole/hub/rollout"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/release"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simfs"
	"petiole/internal/testkit/simnet"
	"petiole/sync/transport"
	"petiole/test/scenario"
)

var rolloutEdges = flag.Int("rollout.edges", 12, "number of edges in TestRolloutInACluster; try 400")

func runChain(t *testing.T, size int, nodes string, script func(*chain)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		c := newChain(s, size, strings.Fields(nodes)...)
		defer c.close()
		script(c)
	})
}

func crashing(e *standIn) { e.crashes.Store(true) }

func withoutConsent(e *standIn) { e.status.State = fleet.UpgradeOff }

// programFile is the path of the release's program at a node.
func (c *chain) programFile(node *scenario.Machine) string {
	return filepath.Join(node.Disk.Dir, rollout.Dir, c.file.Manifest.Programs[0].Hash)
}

// One node misses the upload, and the node that took it is lost in the middle of a wave.
func TestRolloutInACluster(t *testing.T) {
	runChain(t, 20_000, "a b c", func(c *chain) {
		n := *rolloutEdges
		for i := range n {
			c.open(fmt.Sprint("store-", i), crashing)
		}
		c.hubs[2].Stop()
		c.upgrade("store-*")
		c.hubs[2].Start()
		c.await("stopped; 0 done, %d waiting, 1 failed", n-1)
		c.Await("the copy at the node that was down", func() error {
			_, err := c.hubs[2].Disk.Stat(c.programFile(c.hubs[2]))
			return err
		})
		for _, c.desk = range c.hubs {
			c.await("stopped; 0 done, %d waiting, 1 failed", n-1)
			if begun := c.count(0, 0); begun != 1 || !c.alarmed() {
				c.T.Errorf("%d trials of a bad release; alarm at %s: %v", begun, c.desk.Name, c.alarmed())
			}
		}

		for _, e := range c.shops {
			e.crashes.Store(false)
		}
		c.do(rollout.ResumeCommand)
		c.Await("a third of the trials", func() error {
			if begun := c.count(0, 0); begun < n/3 {
				return fmt.Errorf("%d have begun", begun)
			}
			return nil
		})
		c.hubs[0].PowerCut()
		c.await("incomplete; %d done, 1 failed", n-1)
		c.upgrade("store-*")
		c.await("done; %d done", n)
		if begun := c.count(0, 0); begun != n+1 || c.alarmed() {
			c.T.Errorf("%d trials, want %d; alarm: %v", begun, n+1, c.alarmed())
		}
		c.T.Logf("at most %d trials ran at once", c.trials.widest)
	})
}

func TestRolloutRefusesAReleaseThatCouldNotLink(t *testing.T) {
	runChain(t, 1000, "a b c", func(c *chain) {
		for want, manifest := range map[string]release.Manifest{
			"would refuse an edge of 0.7.0": {Version: "0.7.0", From: "0.6.0", Trial: trialLength},
			"needs a hub of 2.0.0 or later": {Version: "2.1.0", From: "2.0.0", Oldest: "2.0.0", Trial: trialLength},
		} {
			c.sign(manifest, 1000)
			_, err := rollout.Begin(c.desk.Do, c.file, "*", "")
			if err == nil || !strings.Contains(err.Error(), want) {
				c.T.Errorf("got %v, want %q", err, want)
			}
		}
	})
}

func TestRolloutFollowsTheRegistry(t *testing.T) {
	runChain(t, 20_000, "hub", func(c *chain) {
		first, other := c.open("store-1"), c.open("depot")
		c.open("store-2", withoutConsent)
		c.upgrade("store-*")
		first.awaitState(fleet.UpgradeTrying)
		first.stop()

		// A ready edge whose line dies unnoticed gets no turn. A revoked one gives its turn up.
		silent := c.open("store-3")
		silent.awaitState(fleet.UpgradeReady)
		time.Sleep(time.Second)
		later := c.open("store-4", crashing)
		later.awaitState(fleet.UpgradeReady)
		c.Net.Partition([]string{silent.name}, []string{"hub"})
		c.Must("revoke", c.desk.Do(upkeep.RevokeCommand, first.name, &upkeep.Revocation{}))
		r := c.await("stopped; 0 done, 1 waiting, 1 failed, 1 not possible")
		if reason := r.Edges[2].Reason; !strings.HasPrefix(reason, "it crashed: private") || strings.Contains(reason, "\x1b") {
			c.T.Errorf("the reason is %q", reason)
		}
		c.checkNoDetails()

		// The stop outlasts a restart. New hardware does not inherit a failure.
		c.desk.Kill()
		c.desk.Start()
		c.Net.Heal()
		token, err := c.desk.Replace(later.name)
		c.Must("replace", err)
		later.stop()
		c.join(later.name, token)
		time.Sleep(time.Minute)
		if r := c.await("stopped; 0 done, 2 waiting, 1 not possible"); len(r.Former) != 1 || r.Former[0].Name != later.name {
			c.T.Errorf("the stop's cause is not shown: %+v", r)
		}
		c.do(rollout.StopCommand)
		if c.alarmed() {
			c.T.Error("--stop has not ended the alarm")
		}
		c.do(rollout.ResumeCommand)
		c.await("incomplete; 2 done, 1 not possible")
		if other.fetched() > 0 {
			c.T.Error("an edge outside the pattern has got the release")
		}
	})
}

// checkNoDetails checks that the fleet view and its bucket have a crash, but not its detail.
func (c *chain) checkNoDetails() {
	time.Sleep(time.Minute) // the bucket is written
	var view json.RawMessage
	c.Must("the fleet view", c.desk.Do(overview.EdgesCommand, nil, &view))
	stream, _ := c.desk.Node().Engine.Stream(tracker.Stream)
	records, err := tracker.ReadBucket(stream)
	c.Must("read the bucket", err)
	for _, text := range []string{string(view), fmt.Sprintf("%s", records)} {
		if !strings.Contains(text, "it crashed") || strings.Contains(text, "private") {
			c.T.Errorf("want only the phrase in %s", text)
		}
	}
}

func TestRolloutStopsWithoutAResult(t *testing.T) {
	runChain(t, 20_000, "hub", func(c *chain) {
		e := c.open("store-1")
		c.upgrade("store-*")
		e.awaitState(fleet.UpgradeTrying)
		e.stop()
		time.Sleep(15 * time.Minute)
		c.await("running; 0 done, 1 on trial")
		c.await("stopped; 0 done, 1 failed")
	})
}

// A restored hub learns the results from the edges, and waits for the operator. So does one whose copy
// of the release is damaged.
func TestRolloutAtARestoredHub(t *testing.T) {
	runChain(t, 20_000, "hub", func(c *chain) {
		first, second := c.open("store-1"), c.open("store-2")
		first.stop()
		second.stop()
		c.upgrade("store-*")
		backup, err := c.desk.Backup()
		c.Must("back up", err)
		first.start()
		c.await("running; 1 done, 1 waiting")
		c.do(rollout.StopCommand)
		c.desk.Stop()
		c.desk.Restore(backup)
		c.desk.Start()
		second.start()
		waits := func(e *standIn, done int) {
			time.Sleep(time.Minute)
			c.await("running; %d done, 1 waiting", done)
			if !c.alarmed() || e.fetched() > 0 {
				c.T.Errorf("alarm: %v; %s has %d bytes", c.alarmed(), e.name, e.fetched())
			}
			c.upgrade("store-*")
			c.await("done; %d done", done+1)
		}
		waits(second, 1)
		c.desk.Disk.Logs.Flip(c.programFile(c.desk), 1000)
		waits(c.open("store-3"), 2)
	})
}

// A program crosses a slow line once, through cuts, restarts and a pause. Exports pass it meanwhile.
func TestRolloutDownload(t *testing.T) {
	const size = 2_000_000
	for _, name := range []string{transport.QUIC, transport.TCP} {
		t.Run(name, func(t *testing.T) {
			runChain(t, size, "hub", func(c *chain) {
				e := c.open("store-1", func(e *standIn) { e.transport, e.sales = name, linktest.NewStream(1) })
				c.Net.SetLine("hub", e.name, simnet.Line{Rate: 50_000, Queue: 30 * time.Second})
				c.upgrade(e.name)
				faults := []func(){
					func() {
						e.sales.AddN(100, 100)
						time.Sleep(time.Second)
						if through := e.link.Load().Status().Exports[0].Through; through != 100 {
							c.T.Errorf("%d of 100 sales are acknowledged after a second", through)
						}
					},
					func() {
						c.Net.Partition([]string{e.name}, []string{"hub"})
						time.Sleep(3 * time.Minute)
						c.Net.Heal()
					},
					func() { c.desk.Kill(); c.desk.Start() },
					func() { e.stop(); e.start() },
					func() { // as after a power cut
						e.stop()
						e.disk.Scramble(downloadFile, int64(e.fetched())-5000, 4096)
						e.start()
					},
					func() {
						c.do(rollout.StopCommand)
						time.Sleep(2 * time.Second)
						before := e.fetched()
						time.Sleep(time.Minute)
						if e.fetched() != before {
							c.T.Error("the download continues after --stop")
						}
						e.awaitState(fleet.UpgradeWaiting)
						c.do(rollout.ResumeCommand)
						e.awaitState(fleet.UpgradeFetching)
					},
					func() { c.upgrade("store-*") },
				}
				for i, fault := range faults {
					e.awaitFetched(size * (i + 1) / (len(faults) + 1))
					fault()
				}
				c.await("done; 1 done")
				down := c.Net.Bytes("hub", e.name)
				c.T.Logf("%d bytes down, %d up", down, c.Net.Bytes(e.name, "hub"))
				if down > size*12/10 { // 7 % for the damage, and the rest for headers and six handshakes
					c.T.Errorf("%d bytes have crossed for a program of %d", down, size)
				}
			})
		})
	}
}

// The hub finds that lost packets hold up a download. That goes on over TCP, after the bytes that have crossed.
func TestRolloutDownloadOnALossyLine(t *testing.T) {
	const size, perSecond = 8_000_000, 250_000
	runChain(t, size, "hub", func(c *chain) {
		c.Net.SetDelay(60 * time.Millisecond)
		e := c.open("store-1", func(e *standIn) { e.transport = "" })
		c.Net.SetLine("hub", e.name, simnet.Line{Rate: perSecond, Queue: 500 * time.Millisecond, Loss: 0.03})
		began := time.Now()
		c.upgrade(e.name)
		e.awaitFetched(size * 9 / 10)
		if st := e.link.Load().Status(); st.Connects != 2 || !strings.Contains(st.TransportReason, "lost packets slow QUIC down") {
			c.T.Errorf("the status is %+v", st)
		}
		took, down := time.Since(began), c.Net.WireBytes("hub", e.name)
		if c.await("done; 1 done"); took > size/perSecond*time.Second*3/2 || down > size*11/10 {
			c.T.Errorf("the download has taken %v and %d bytes", took, down)
		}
	})
}

func TestRolloutKeepsTheBudget(t *testing.T) {
	const size, perSecond = 300_000, 10_000
	runChain(t, size, "hub", func(c *chain) {
		e := c.open("store-1", func(e *standIn) { e.budget = plan.Budget{Rate: 8 * perSecond, Monthly: 2 * size} })
		c.upgrade(e.name)
		time.Sleep(3 * time.Minute)
		if r := c.do(rollout.ProgressCommand); e.fetched() > 0 || !strings.Contains(r.Edges[0].Reason, "monthly budget") {
			c.T.Errorf("%d bytes have crossed: %+v", e.fetched(), r)
		}
		e.stop()
		e.budget.Monthly = 3 * size
		began := time.Now()
		e.start()
		e.awaitFetched(size)
		if took := time.Since(began); took < size/perSecond*time.Second {
			c.T.Errorf("the download took only %v", took)
		}
		c.await("done; 1 done")
	})
}

func TestRolloutNoticesALowerBudget(t *testing.T) {
	const size = 600_000
	runChain(t, size, "hub", func(c *chain) {
		e := c.open("store-1", func(e *standIn) { e.budget = plan.Budget{Rate: 80_000, Monthly: 3 * size} })
		c.upgrade(e.name)
		e.awaitFetched(size / 10)
		meter := e.meter.Load()
		meter.Set(&plan.Settings{Budget: plan.Budget{Rate: e.budget.Rate, Monthly: size / 2}})
		time.Sleep(3 * time.Minute)
		if meter.Fleet().StopsBulk() {
			c.T.Error("the download has used the budget up")
		}
		meter.Set(&plan.Settings{Budget: e.budget})
		c.await("done; 1 done")
	})
}

func TestRolloutNamesANodeWithoutTheRelease(t *testing.T) {
	runChain(t, 20_000, "a b c", func(c *chain) {
		full := c.hubs[2]
		full.Disk.Logs.SetHook(func(_ simfs.Op, name string) error {
			if strings.HasPrefix(full.Disk.Rel(name), rollout.Dir) {
				return syscall.ENOSPC
			}
			return nil
		})
		c.Net.Partition([]string{"store-1"}, []string{"a", "b"})
		c.desk = full
		c.open("store-1")
		c.desk = c.hubs[0]
		_, err := rollout.Begin(c.desk.Do, c.file, "store-*", "02:00-05:00")
		c.Must("upgrade", err)
		time.Sleep(time.Minute)
		got := c.do(rollout.ProgressCommand).Trouble
		if !strings.Contains(got, "node c lacks") || !strings.Contains(got, "'store-*' FILE --at '02:00-05:00'") || !c.alarmed() {
			c.T.Errorf("trouble: %q", got)
		}
	})
}

// An edge that has no order, waits for its turn or is done costs no more than one without upgrades.
func TestRolloutCostsNothingWhileIdle(t *testing.T) {
	runChain(t, 20_000, "hub", func(c *chain) {
		c.open("plain", withoutConsent)
		c.open("idle")
		c.open("store-done")
		c.upgrade("store-*")
		c.await("done; 1 done")
		c.open("store-failed", crashing).awaitState(fleet.UpgradeTrying)
		c.open("store-ready").awaitState(fleet.UpgradeReady)
		c.await("stopped; 1 done, 1 waiting, 1 failed")
		time.Sleep(time.Minute)
		cost := make([]int64, len(c.shops))
		measure := func() {
			for i, e := range c.shops {
				cost[i] = c.Net.Bytes(e.name, "hub") + c.Net.Bytes("hub", e.name) - cost[i]
			}
		}
		measure()
		time.Sleep(time.Hour)
		measure()
		c.T.Logf("bytes in an hour: %v", cost)
		for i, e := range c.shops {
			if cost[i] > cost[0]+150 { // one more ping may fall into the hour
				c.T.Errorf("%s costs %d bytes an hour, and %d without upgrades", e.name, cost[i], cost[0])
			}
		}
	})
}
