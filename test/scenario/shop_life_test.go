package scenario_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/hub/periods"
	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/simdisk"
	"petiole/node/ops/storagetool"
	"petiole/sync/auth"
	"petiole/test/scenario"
)

// retailer has shops with the guide's plan, and a sink. Its law: each acknowledged sale is one row under its
// shop's name, or the hub's check fails.
type retailer struct {
	*scenario.Site
	hubs    []*scenario.Machine
	archive archive
	sold    map[string]int // the rows that the sink must have
}

func runRetailer(t *testing.T, nodes []string, script func(*retailer)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		r := &retailer{Site: s, archive: newArchive(s), sold: map[string]int{}}
		r.hubs = s.Hubs(r.archive.settings("1s"), nodes...)
		openOffice(s, r.hubs[0], len(nodes))
		script(r)
	})
}

// runRetailers runs script with a single hub, and in its full form with a cluster too.
func runRetailers(t *testing.T, script func(*retailer)) {
	t.Run("single", func(t *testing.T) { runRetailer(t, []string{"hub"}, script) })
	t.Run("cluster", func(t *testing.T) {
		effort.Long(t)
		runRetailer(t, []string{"a", "b", "c"}, script)
	})
}

func (r *retailer) anyNode() *scenario.Machine { return r.hubs[r.Rand.IntN(len(r.hubs))] }

// join invites a shop with the guide's export and these others, and uses the token at pc.
func (r *retailer) join(pc *scenario.Machine, shop string, more ...plan.Export) {
	sales := plan.Export{Subjects: []string{"pos.>"}, To: "SALES", Prefix: "{name}", Origin: true, Keep: "7d"}
	token, err := r.anyNode().Invite(shop, registry.Rights{Exports: append(more, sales)})
	r.Must("invite "+shop, err)
	r.Must("join as "+shop, pc.Join(token))
}

// rename gives a computer's store another name, as a join could under 0.9. The hub allows that only to a machine
// that claims the name already.
func (r *retailer) rename(pc *scenario.Machine, from, to string) {
	pc.Stop()
	pc.EditStore(func(dir string) {
		file := filepath.Join(dir, config.JoinedFile)
		text, err := os.ReadFile(file)
		r.Must("read the join", err)
		r.Must("change the name", os.WriteFile(file, bytes.Replace(text, fmt.Appendf(nil, "name: %q", from), fmt.Appendf(nil, "name: %q", to), 1), 0o600))
	})
	pc.Start()
	time.Sleep(10 * time.Second) // simulated: the hub notes the claim
	r.join(pc, to)
}

// open returns the computer of a new shop that has delivered some sales.
func (r *retailer) open(shop string, more ...plan.Export) *scenario.Machine {
	pc := r.Edge("", shop)
	r.join(pc, shop, more...)
	r.sell(pc, shop)
	r.wantWell(pc)
	return pc
}

func (r *retailer) replacement(shop string) (token string) {
	token, err := r.anyNode().Replace(shop)
	r.Must("replace "+shop, err)
	return token
}

func (r *retailer) collect(req registry.CollectRequest) {
	r.Must("collect", r.anyNode().Do(upkeep.CollectCommand, req, &registry.Collected{}))
}

func (r *retailer) jetStream(m *scenario.Machine) nats.JetStreamContext {
	js, err := r.Connect(m, nats.NoReconnect()).JetStream()
	r.Must("open JetStream", err)
	return js
}

// sell makes five sales at a computer that stands in that shop.
func (r *retailer) sell(pc *scenario.Machine, shop string) {
	till := r.jetStream(pc)
	for range 5 {
		sale := fmt.Sprintf(`{"n":%d}`, len(r.sold))
		_, err := till.Publish("pos.sale", []byte(sale))
		r.Must("sell at "+pc.Name, err)
		r.sold[shop+sale] = 1
	}
}

// copyDisk gives a stopped machine the disk of another.
func copyDisk(to, from *scenario.Machine) {
	image := simdisk.Image{}
	for name, content := range from.Snapshot() {
		image[filepath.Join(to.Disk.Dir, from.Disk.Rel(name))] = content
	}
	to.ReplaceDisk(image)
}

// clone stops a computer, and returns a copy that has not started.
func (r *retailer) clone(pc *scenario.Machine, name string) *scenario.Machine {
	pc.Stop()
	m := r.AddEdge(name)
	m.Configure("", "")
	copyDisk(m, pc)
	return m
}

func resetStore(pc *scenario.Machine, o storagetool.ResetOptions) (err error) {
	pc.Stop()
	pc.EditStore(func(dir string) { _, err = storagetool.Reset(dir, o) })
	return err
}

// backUpHubs returns a function that takes all nodes back to this moment.
func (r *retailer) backUpHubs() (restore func()) {
	var images []simdisk.Image
	r.restartHubs(func(_ int, m *scenario.Machine) { images = append(images, m.Snapshot()) })
	return func() { r.restartHubs(func(i int, m *scenario.Machine) { m.ReplaceDisk(images[i]) }) }
}

// restartHubs kills all nodes, and calls each for a node before it starts again.
func (r *retailer) restartHubs(each func(int, *scenario.Machine)) {
	for _, m := range r.hubs {
		m.Kill()
	}
	for i, m := range r.hubs {
		each(i, m)
		m.Start()
	}
	time.Sleep(time.Minute)
}

// ackRestore acknowledges what the sink says about a restored hub.
func (r *retailer) ackRestore() {
	r.archive.await("the rows", r.sold)
	for _, m := range r.hubs {
		r.Must("acknowledge", m.Ack(""))
	}
}

// wantWell demands each sale as one row, and no alarm at the hub and at these computers.
func (r *retailer) wantWell(pcs ...*scenario.Machine) {
	r.T.Helper()
	r.archive.await("the rows", r.sold)
	wantAlarms(r.Site, "", slices.Concat(r.hubs, pcs)...)
	r.archive.await("no further rows", r.sold)
}

// wantAlarm demands that each node's check gives this advice, and that no row is wrong meanwhile.
func (r *retailer) wantAlarm(code health.Code, advice string) {
	r.T.Helper()
	for _, m := range r.hubs {
		r.Await(string(code), func() error {
			st, err := m.Status()
			if !slices.ContainsFunc(st.Conditions.Failing(), func(c health.Condition) bool { return c.Code == code && strings.Contains(c.Text, advice) }) {
				return fmt.Errorf("%s reports %v, %v; want %q", m.Name, st.Troubles(), err, advice)
			}
			return nil
		})
	}
	left := maps.Clone(r.sold)
	for _, row := range r.archive.rows() {
		sale := row.Edge + string(row.Data)
		if left[sale]--; left[sale] < 0 {
			r.T.Fatalf("the row %s is a repeat, or another shop's", sale)
		}
	}
}

// closeGaps demands a gap, and closes it. Unless cause is empty, it first waits for the alarm.
func (r *retailer) closeGaps(shop, cause string) {
	r.T.Helper()
	if cause != "" {
		r.wantAlarm(health.ExportLost, cause)
	}
	var done periods.CloseResult
	r.Must("close", r.anyNode().Do(periods.CloseCommand, periods.CloseRequest{Pattern: shop, AtHub: true, Reason: "checked"}, &done))
	if done.Gaps == 0 {
		r.T.Fatalf("%s had no gap", shop)
	}
}

// closeGapOfCopy closes the gap that a shop has if the hub has seen two copies of its store diverge.
func (r *retailer) closeGapOfCopy(shop string) {
	r.archive.await("the rows", r.sold)
	time.Sleep(10 * time.Second)
	st, err := r.anyNode().Status()
	if r.Must("status", err); st.Conditions.Failing().Has(health.ExportLost) {
		r.closeGaps(shop, "missing since the edge was restored")
	}
}

// wantList compares the hub's list of edges, with their states and their counts of stored and lost sales.
func (r *retailer) wantList(want ...string) {
	r.T.Helper()
	r.Await("the list", func() error {
		report, err := r.anyNode().Edges()
		var got []string
		for _, e := range report.Edges {
			var l fleet.Ledger
			if i := slices.IndexFunc(e.Exports, func(x fleet.Export) bool { return x.To == "SALES" }); i >= 0 {
				l = e.Exports[i].Counts()
			}
			got = append(got, fmt.Sprintf("%s: %s %d/%d", e.Name, e.State, l.Stored, l.Lost.Total().Msgs))
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("got %q, %v; want %q", got, err, want)
		}
		return nil
	})
}

// The store is the shop's own, a copy, or that of a computer which the shop has replaced.
func TestShop_StoreKeepsItsName(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		leeds, next := r.open("leeds"), r.Edge("", "next")
		spare := r.clone(leeds, "spare")
		york, err := r.anyNode().Invite("york", registry.Rights{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES", Prefix: "{name}"}}})
		r.Must("invite", err)
		refuses := func(pc *scenario.Machine) {
			if err := pc.Join(york); !strings.Contains(fmt.Sprint(err), `the store of "leeds", but the token is for "york"`) {
				r.T.Fatalf("%s joins with: %v", pc.Name, err)
			}
		}
		refuses(spare)
		leeds.Start()
		refuses(leeds)
		r.sell(leeds, "leeds")
		r.wantWell(leeds)
		token := r.replacement("leeds")
		time.Sleep(5 * time.Second)
		leeds.Stop()
		r.Must("replace", next.Join(token))
		refuses(leeds)

		r.Must("reset", resetStore(leeds, storagetool.ResetOptions{}))
		leeds.Start()
		r.Must("join after the reset", leeds.Join(york))
		r.sell(leeds, "york")
		r.wantWell(leeds, next)
	})
}

func TestShop_CopyJoinsAsAnother(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		leeds := r.open("leeds")
		ripon := r.clone(leeds, "ripon")
		r.rename(ripon, "leeds", "ripon")
		r.sell(ripon, "ripon")
		leeds.Start()
		r.sell(leeds, "leeds")
		r.wantAlarm(health.NameConflict, "token of `hub edges replace 'ripon'`. Then run `hub invite 'leeds'`")
		r.wantList("leeds: silent 0/0", "ripon: step 10/0")

		r.Must("reset", resetStore(ripon, storagetool.ResetOptions{}))
		ripon.Start()
		r.Must("join", ripon.Join(r.replacement("ripon")))
		r.sell(ripon, "ripon")
		r.collect(registry.CollectRequest{Edge: "ripon"}) // this must not admit leeds as the old computer of ripon
		time.Sleep(80 * time.Second)
		r.wantAlarm(health.NameConflict, "Run `hub invite 'leeds'`")
		token, err := r.anyNode().Invite("leeds", registry.Rights{})
		r.Must("invite", err)
		r.Must("join", leeds.Join(token))
		r.closeGapOfCopy("leeds")
		r.wantWell(leeds, ripon)
	})
}

// The original has delivered since the copy was made, and is never restarted.
func TestShop_CopyJoinsWhileTheOriginalRuns(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		leeds := r.open("leeds")
		ripon := r.clone(leeds, "ripon")
		leeds.Start()
		r.sell(leeds, "leeds")
		r.wantWell(leeds)
		r.Cut(leeds, r.hubs...)
		r.rename(ripon, "leeds", "ripon")
		r.Net.Heal()
		r.sell(ripon, "ripon")
		r.sell(leeds, "leeds")
		r.wantAlarm(health.NameConflict, "a copy of its disk")

		r.Must("reset", resetStore(ripon, storagetool.ResetOptions{}))
		ripon.Start()
		r.Must("join", ripon.Join(r.replacement("ripon")))
		r.join(leeds, "leeds")
		r.closeGapOfCopy("leeds")
		r.wantWell(leeds, ripon)
	})
}

func TestShop_CopyRunsUnderTheSameName(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		leeds := r.open("leeds")
		ripon := r.clone(leeds, "ripon")
		for _, pc := range []*scenario.Machine{ripon, leeds} {
			pc.Start()
			r.sell(pc, "leeds")
			r.archive.await("the rows", r.sold)
		}
		r.wantAlarm(health.StoreCopied, "`hub edges forget 'leeds (copied)'`")
		r.wantAlarm(health.StoreCopied, "only if no messages of its own wait there")

		r.Must("reset", resetStore(ripon, storagetool.ResetOptions{Delete: true}))
		ripon.Start()
		r.join(ripon, "ripon")
		r.Must("forget", r.anyNode().Do(upkeep.ForgetCommand, "leeds (copied)", &struct{}{}))
		r.sell(leeds, "leeds")
		r.sell(ripon, "ripon")
		r.closeGapOfCopy("leeds")
		r.wantWell(leeds, ripon)
	})
}

// A copy that sells nothing takes the link in turns, and with it the shop's commands.
func TestShop_IdleCopyRunsUnderTheSameName(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		leeds := r.open("leeds")
		spare := r.clone(leeds, "spare")
		leeds.Start()
		spare.Start()
		r.sell(leeds, "leeds")
		time.Sleep(10 * time.Minute) // simulated: the turns are at their longest by now
		namesCopy := func(c health.Condition) bool { return c.Code == health.StoreCopied }
		for range 40 {
			if st, err := r.anyNode().Status(); !slices.ContainsFunc(st.Conditions.Failing(), namesCopy) {
				r.T.Fatalf("the hub reports %v, %v", st.Troubles(), err)
			}
			time.Sleep(7 * time.Second)
		}

		spare.Stop()
		time.Sleep(5 * time.Minute)
		r.closeGapOfCopy("leeds")
		r.wantWell(leeds)
	})
}

func (r *retailer) startWithNewKey(pc *scenario.Machine) {
	pc.EditStore(func(dir string) { r.Must("remove the key", os.Remove(filepath.Join(dir, auth.DeviceFile))) })
	pc.Start()
}

func TestShop_CopyWithANewKey(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		exports := []plan.Export{{Stream: "KV_stock", To: "KV_{name}"}, {Stream: "DOOR", To: "DOOR_{name}"}}
		leeds := r.Edge("", "leeds")
		js := r.jetStream(leeds)
		stock, err := js.CreateKeyValue(&nats.KeyValueConfig{Bucket: "stock"})
		r.Must("create a bucket", err)
		_, err = stock.PutString("tea", "7")
		_, err2 := js.AddStream(&nats.StreamConfig{Name: "DOOR"})
		_, err3 := js.Publish("DOOR", nil)
		r.Must("fill the streams", errors.Join(err, err2, err3))
		r.join(leeds, "leeds", exports...)
		r.sell(leeds, "leeds")
		r.wantWell(leeds)

		ripon := r.clone(leeds, "ripon")
		leeds.Start()
		r.startWithNewKey(ripon)
		r.join(ripon, "ripon", exports...)
		restore := r.backUpHubs()
		r.sell(ripon, "ripon")
		r.wantWell(leeds, ripon)
		ripon.PowerCut()
		restore()
		ripon.Start()
		r.sell(ripon, "ripon")
		r.ackRestore()
		r.wantWell(leeds, ripon)
		r.wantList("leeds: step 5/0", "ripon: step 10/0")
		for stream, want := range map[string]uint64{"KV_ripon": 1, "DOOR_ripon": 0} {
			if info, err := r.jetStream(r.hubs[0]).StreamInfo(stream); err != nil || info.State.Msgs != want {
				r.T.Errorf("%s: %+v, %v; want %d messages", stream, info, err, want)
			}
		}
	})
}

func TestShop_CopyHasABacklog(t *testing.T) {
	runRetailer(t, []string{"hub"}, func(r *retailer) {
		leeds := r.open("leeds")
		r.Cut(leeds, r.hubs...)
		r.sell(leeds, "leeds")
		leeds.Kill() // only the log has these sales
		ripon, hull := r.clone(leeds, "ripon"), r.clone(leeds, "hull")
		if err := resetStore(ripon, storagetool.ResetOptions{}); !strings.Contains(fmt.Sprint(err), "not acknowledged 5 of its messages") {
			r.T.Fatalf("a reset with a backlog: %v", err)
		}
		r.Must("reset", resetStore(ripon, storagetool.ResetOptions{Force: true}))
		r.Net.Heal()
		leeds.Start()
		ripon.Start()
		r.join(ripon, "ripon")
		r.sell(ripon, "ripon")
		r.wantWell(leeds, ripon)

		r.startWithNewKey(hull)
		r.join(hull, "hull")
		for n := 5; n < 10; n++ {
			r.sold[fmt.Sprintf(`hull{"n":%d}`, n)] = 1
		}
		r.archive.await("the backlog under both names", r.sold)
		r.wantAlarm(health.ExportSurplus, "up to 5 messages")
		wantAlarms(r.Site, "export_surplus", r.hubs[0], hull)
	})
}

func TestShop_RestoreAcrossARename(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		pc := r.open("ely")
		restore := r.backUpHubs()
		r.rename(pc, "ely", "ely-north")
		r.sell(pc, "ely-north")
		r.wantWell(pc)
		restore()
		r.sell(pc, "ely-north")
		r.wantAlarm(health.NameConflict, "restored from before a rename")
		r.join(pc, "ely-north")
		r.ackRestore()
		r.wantWell(pc)
	})
}

func TestShop_RestoreAcrossAnEndedExport(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		pc := r.open("ely")
		restore := r.backUpHubs()
		exportTo := func(to string) {
			x := plan.Export{Subjects: []string{"pos.>"}, To: to}
			r.Must("export to "+to, r.anyNode().Set("ely", registry.Edit{Entries: registry.Rights{Plan: plan.Plan{Exports: []plan.Export{x}}}}))
			time.Sleep(time.Minute)
		}
		exportTo("SALE")
		_, err := r.jetStream(pc).Publish("pos.sale", nil)
		r.Must("sell", err)
		time.Sleep(time.Minute)
		exportTo("SALES")
		restore()
		r.wantAlarm(health.ExportLost, "Export to SALE again")
		exportTo("SALE")
		_, err = r.jetStream(r.hubs[0]).GetMsg("SALE", 1)
		r.Must("find the sale", err)
	})
}

func TestShop_RestoreAcrossASwap(t *testing.T) {
	restoreAcrossASwap(t, func(r *retailer, m *scenario.Machine) func() {
		backup, err := m.Backup()
		r.Must("back up", err)
		return func() { m.Restore(backup) }
	})
}

func TestShop_DiskImageAcrossASwap(t *testing.T) {
	restoreAcrossASwap(t, func(_ *retailer, m *scenario.Machine) func() {
		time.Sleep(2 * time.Minute) // the image has a heartbeat
		image := m.Snapshot()
		return func() {
			time.Sleep(15 * time.Minute)
			m.ReplaceDisk(image)
		}
	})
}

func restoreAcrossASwap(t *testing.T, save func(*retailer, *scenario.Machine) (restore func())) {
	runRetailer(t, []string{"hub"}, func(r *retailer) {
		old, next := r.open("york"), r.Edge("", "spare")
		restore := save(r, r.hubs[0])
		r.sell(old, "york")
		r.wantWell(old)
		old.Stop()
		r.Must("join", next.Join(r.replacement("york")))
		r.restartHubs(func(int, *scenario.Machine) { restore() })
		r.Must("join again", next.Join(r.replacement("york")))
		r.wantAlarm(health.ExportLost, "`hub edges collect`")
		r.collect(registry.CollectRequest{Edge: "york"})
		old.Start()
		r.wantList("york (old): step 10/0", "york: step 0/0")
		r.ackRestore()
		r.wantWell(old, next)
	})
}

// A revoked shop misses a change of its group. A later file omits the prices.
func TestShop_FollowsTheFleetFile(t *testing.T) {
	runRetailer(t, []string{"hub"}, func(r *retailer) {
		pc := r.open("ely")
		var view planning.FleetView
		r.Must("show", r.hubs[0].Do(planning.FleetShowCommand, struct{}{}, &view))
		apply := func(refusal string, imports ...plan.Import) {
			r.T.Helper()
			var req planning.FleetRequest
			var result planning.FleetResult
			req.Groups, view.Groups[0].Imports = view.Groups, imports
			r.Must("apply", r.hubs[0].Do(planning.FleetApplyCommand, req, &result))
			if result.Done != (refusal == "") || !strings.Contains(fmt.Sprint(result.Refusals), refusal) {
				r.T.Fatalf("%+v; want the refusal %q", result, refusal)
			}
		}
		prices, commands := plan.Import{Stream: "KV_PRICES", Protect: plan.On}, plan.Import{Stream: "CMD", Deliver: true}
		apply("")
		r.Must("revoke", r.hubs[0].Do(upkeep.RevokeCommand, "ely", &upkeep.Revocation{}))
		apply("", prices)
		apply("", prices, commands)
		r.join(pc, "ely")
		apply("", prices, commands)
		apply("protected copy of KV_PRICES", commands)
		apply("no longer get CMD", prices)
	})
}

func TestShop_PlannedSwap(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		old, next := r.open("york"), r.Edge("", "spare")
		prices, err := r.jetStream(r.hubs[0]).CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES"})
		r.Must("create a bucket", err)
		more := plan.Plan{Imports: []plan.Import{{Stream: "KV_PRICES"}}, Live: []plan.Live{{Down: "cmd"}}}
		r.Must("set", r.anyNode().Set("york", registry.Edit{Entries: registry.Rights{Plan: more}, Manage: new(true), Prefix: new("york")}))
		_, err = r.Connect(old).Subscribe("cmd", func(m *nats.Msg) { m.Respond(nil) })
		r.Must("subscribe", err)
		office := r.Connect(r.hubs[0])
		command := func() error { _, err := office.Request("york.cmd", nil, time.Second); return err }
		r.Await("a command", command)

		token := r.replacement("york")
		r.collect(registry.CollectRequest{Edge: "york"})
		r.Must("join", next.Join(token))
		r.sell(old, "york")
		r.sell(next, "york")
		_, err = prices.PutString("tea", "3")
		r.Must("set a price", err)
		r.wantWell(old, next)
		r.wantList("york (old): step 10/0", "york: step 5/0")
		_, err = r.jetStream(old).GetLastMsg("KV_PRICES", "$KV.PRICES.tea")
		r.Must("read the price at the old computer", err)
		if err := command(); !errors.Is(err, nats.ErrNoResponders) {
			r.T.Errorf("a command that only the old computer answers: %v", err)
		}

		old.Stop()
		r.wantList("york (old): revoked 10/0", "york: step 5/0")
		r.wantWell(next)
		r.collect(registry.CollectRequest{Edge: "york", End: true})
		r.wantList("york: step 15/0")
		r.wantWell(next)
	})
}

func TestShop_ReplacedComputerStillSells(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		old, next := r.open("york"), r.Edge("", "spare")
		js := r.jetStream(r.hubs[0])
		limit := func(msgs int64) {
			_, err := js.UpdateStream(&nats.StreamConfig{Name: "SALES", Replicas: len(r.hubs), MaxMsgs: msgs, Discard: nats.DiscardNew})
			r.Must("limit the hub's stream", err)
		}
		limit(5)
		r.sell(old, "york")
		time.Sleep(30 * time.Second) // the hub hears of this backlog, and will count it as lost
		r.Must("join", next.Join(r.replacement("york")))
		r.wantAlarm(health.RefusedDeviceRuns, "`hub edges collect york`")
		limit(-1)
		r.sell(old, "york")
		r.sell(next, "york")
		r.wantList("york (revoked): revoked 0/0", "york: check 10/5")
		r.restartHubs(func(int, *scenario.Machine) {})
		r.wantAlarm(health.RefusedDeviceRuns, "`hub edges collect york`")

		r.collect(registry.CollectRequest{Edge: "york"})
		r.wantAlarm(health.RefusedDeviceRuns, "restart its edge")
		old.Stop()
		old.Start()
		r.wantWell(old, next)
		r.wantList("york (old): step 15/0", "york: step 5/0")

		r.collect(registry.CollectRequest{Edge: "york", End: true})
		r.wantAlarm(health.RefusedDeviceRuns, "`hub edges forget U")
		r.closeGaps("york", "replaced without a final report")
		r.Must("forget", r.anyNode().Do(upkeep.ForgetCommand, "york", &struct{}{}))
		r.wantList("york: step 20/0")
		old.Stop()
		old.Start()
		r.wantWell(next)
		r.wantList("york (revoked): revoked 0/0", "york: step 20/0")
	})
}

func TestShop_DeadComputerIsReplaced(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		old, next := r.open("hull"), r.Edge("", "spare")
		old.PowerCut()
		r.Must("join", next.Join(r.replacement("hull")))
		r.sell(next, "hull")
		r.closeGaps("hull", "replaced without a final report")
		r.wantWell(next)
		r.wantList("hull: step 10/0")
	})
}

// wantAnswer compares the states of SALES up to now, and the names of the absent shops.
func (r *retailer) wantAnswer(want string) {
	r.T.Helper()
	r.Await("the answer", func() error {
		var report completeness.Report
		r.Must("reconcile", r.anyNode().Do(completeness.ReportCommand, completeness.Request{Stream: "SALES", AtHub: true, Fresh: true}, &report))
		var got string
		for _, s := range report.Blocks[0].Shops {
			got += fmt.Sprint(s.Edge, " ", completeness.Worst(s.Periods, report.Interval), ", ")
		}
		if got += fmt.Sprint(slices.Sorted(maps.Keys(report.Absent))); got != want {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}

func TestShop_DefersItsSyncs(t *testing.T) {
	runRetailer(t, []string{"hub"}, func(r *retailer) {
		pc := r.open("leeds")
		pc.Configure("", `sync_interval: "2m"`)
		pc.Stop()
		pc.Start()
		r.Must("edit", r.hubs[0].Set("leeds", registry.Edit{Keep: new("8d")}))
		r.wantAnswer("leeds complete, []")
		pc.Stop()
		r.Cut(pc, r.hubs...)
		pc.Start()
		time.Sleep(2 * time.Second)
		r.sell(pc, "leeds")
		pc.PowerCut()
		r.Net.Heal()
		pc.Start()
		r.wantAnswer("leeds gap, []")
	})
}

func TestShop_OpensAndIsForgotten(t *testing.T) {
	runRetailer(t, []string{"hub"}, func(r *retailer) {
		r.open("leeds")
		restore := r.backUpHubs()
		_, err := r.hubs[0].Invite("york", exportsOf("pos.>=SALE"))
		wantError(r.T, err, "other edges to SALES")
		r.open("york")
		r.wantAnswer("leeds complete, york complete, []")
		restore()
		r.wantAnswer("(unknown edge) waiting, leeds complete, [york]")
	})
}

// A script closes the gap before any scan has seen the revocation.
func TestShop_ClosesForGood(t *testing.T) {
	runRetailers(t, func(r *retailer) {
		r.open("hull").Stop()
		time.Sleep(time.Minute)
		r.Must("revoke", r.anyNode().Do(upkeep.RevokeCommand, "hull", &upkeep.Revocation{}))
		r.closeGaps("hull", "")
		r.wantWell()
	})
}

func TestShop_FollowsItsHub(t *testing.T) {
	runRetailer(t, []string{"hub"}, func(r *retailer) {
		pc, old, next := r.open("leeds"), r.hubs[0], r.AddHubs("", "next")[0]
		text, err := os.ReadFile(old.ConfigFile)
		both := strings.Replace(string(text), `advertise: "hub"`, `advertise: ["hub", "next"]`, 1)
		r.Must("advertise both", errors.Join(err, os.WriteFile(old.ConfigFile, []byte(both), 0o600), old.Reload()))
		r.wantWell(pc)

		before, err := pc.Status()
		r.Cut(pc, old)
		r.sell(pc, "leeds")
		time.Sleep(4 * time.Second) // an edge would leave a cluster's node that stalls so long
		r.Net.Heal()
		r.wantWell(pc)
		after, err2 := pc.Status()
		r.Must("status", errors.Join(err, err2))
		if after.Hub.Connects != before.Hub.Connects {
			r.T.Error("a stall has ended the link")
		}

		pc.PowerCut()
		old.Stop()
		next.Configure(r.archive.settings("1s"), "")
		copyDisk(next, old)
		move(r.Site, next)
		next.Start()
		r.hubs[0] = next
		for range 2 { // the new hub names only its own address
			pc.Start()
			r.sell(pc, "leeds")
			r.wantWell(pc)
			pc.Stop()
		}
	})
}
