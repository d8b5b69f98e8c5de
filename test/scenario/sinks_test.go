package scenario_test

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

// archive is the directory of a sink for the stream SALES. All machines share it.
type archive struct {
	s   *scenario.Site
	dir string
}

func newArchive(s *scenario.Site) archive { return archive{s, s.T.TempDir()} }

func (a archive) settings(every string) string {
	return fmt.Sprintf("sinks: [{ stream: SALES, directory: %q, every: %q }]", a.dir, every)
}

type archived struct {
	Time, Stored time.Time
	ID, Edge     string
	Data         json.RawMessage
}

func (a archive) rows() (rows []archived) {
	synctest.Wait() // a file appears before its commit returns, and so before the status has it
	names, err := filepath.Glob(filepath.Join(a.dir, "*", "*.jsonl.gz"))
	a.s.Must("list the files", err)
	for _, name := range names {
		content, err := os.ReadFile(name)
		a.s.Must("read "+name, err)
		lines, err := gzip.NewReader(bytes.NewReader(content))
		a.s.Must("unzip "+name, err)
		for d := json.NewDecoder(lines); d.More(); {
			var r archived
			a.s.Must("decode "+name, d.Decode(&r))
			rows = append(rows, r)
		}
	}
	return rows
}

// await waits until the files have each edge's name and payload as often as want says.
func (a archive) await(what string, want map[string]int) {
	a.s.T.Helper()
	a.s.Await(what, func() error {
		got := map[string]int{}
		for _, r := range a.rows() {
			got[r.Edge+string(r.Data)]++
		}
		if !maps.Equal(got, want) {
			return fmt.Errorf("the files have %v, want %v", got, want)
		}
		return nil
	})
}

// awaitSink waits until the status of a hub's only sink satisfies ok.
func awaitSink(s *scenario.Site, hub *scenario.Machine, what string, ok func(*fleet.Sink) bool) {
	s.T.Helper()
	s.Await(what, func() error {
		if list := hub.Node().FeatureStatus().Sinks; len(list) != 1 || !ok(&list[0]) {
			return fmt.Errorf("%s has %+v", hub.Name, list)
		}
		return nil
	})
}

// wantCheck fails unless `status --check` has the text about a sink, or with "" nothing about one.
func wantCheck(s *scenario.Site, hub *scenario.Machine, want string) {
	s.T.Helper()
	st, err := hub.Status()
	s.Must("status", err)
	got := ""
	for _, t := range st.Troubles() {
		if strings.HasPrefix(t.Text, "sink ") {
			got += t.Text + "\n"
		}
	}
	if !strings.Contains(got, want) || want == "" && got != "" {
		s.T.Errorf("the check of %s says %q, want %q", hub.Name, got, want)
	}
}

func reconfigure(s *scenario.Site, hub *scenario.Machine, settings string) {
	hub.Configure(settings, "")
	s.Must("reload "+hub.Name, hub.Reload())
}

// office is a client of the hub that has created the stream SALES.
type office struct {
	nats.JetStreamContext
	s *scenario.Site
}

func openOffice(s *scenario.Site, hub *scenario.Machine, replicas int) office {
	js, err := s.Connect(hub).JetStream()
	s.Must("open the office", err)
	s.Await("create the stream", func() error {
		_, err := js.AddStream(&nats.StreamConfig{Name: "SALES", Subjects: []string{"office"}, Replicas: replicas})
		return err
	})
	return office{js, s}
}

func (o office) publish(n int, payload string) {
	for range n {
		_, err := o.Publish("office", []byte(payload))
		o.s.Must("publish", err)
	}
}

func writerOf(s *scenario.Site, hubs []*scenario.Machine) (writer *scenario.Machine) {
	s.Await("a writer", func() error {
		for _, writer = range hubs {
			if writer.Node().FeatureStatus().Sinks[0].Writer {
				return nil
			}
		}
		return os.ErrNotExist
	})
	return writer
}

// Each sale of five shops is in the files once, through kills, changes of leader and restores.
func TestSinkWritesEachSaleOnce(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		t.Run(fmt.Sprint(len(nodes), " nodes"), func(t *testing.T) {
			scenario.Run(t, 1, func(s *scenario.Site) { sinkWritesEachSaleOnce(s, nodes) })
		})
	}
}

func sinkWritesEachSaleOnce(s *scenario.Site, nodes []string) {
	const ahead = 3 * time.Hour // the clock of shop0
	a := newArchive(s)
	hubs := s.Hubs(a.settings("1s"), nodes...)
	o := openOffice(s, hubs[0], len(hubs))
	tills := map[string]nats.JetStreamContext{}
	for i := range 5 {
		m := s.AddEdge(fmt.Sprint("shop", i))
		if i == 0 {
			m.Clock = ahead
		}
		m.Configure("", "")
		m.Start()
		token, err := hubs[i%len(hubs)].Invite(m.Name, registry.Rights{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES", Keep: "7d"}}})
		s.Must("invite", err)
		s.Must("join", m.Join(token))
		tills[m.Name], err = s.Connect(m).JetStream()
		s.Must("open a till", err)
	}
	sold, total := map[string]int{}, uint64(0)
	sell := func() {
		sale := fmt.Sprintf(`{"n":%d}`, total) // the sales of a round are equal
		for name, till := range tills {
			for range 4 {
				s.Await("sell", func() error {
					_, err := till.Publish("pos.1", []byte(sale))
					return err
				})
				sold[name+sale]++
				total++
			}
		}
	}
	sell()
	a.await("the first sales", sold)
	for _, r := range a.rows() {
		if got := r.Time.Sub(r.Stored).Round(time.Hour); (got == ahead) != (r.Edge == "shop0") {
			s.T.Errorf("a row of %s is %v ahead of the hub", r.Edge, got)
		}
	}
	var restores []func()
	for _, m := range hubs {
		image := m.Snapshot()
		restores = append(restores, func() { m.ReplaceDisk(image) })
	}
	backedUp := total

	isolate := func(m *scenario.Machine) {
		for _, other := range hubs {
			if other != m {
				s.Cut(m, other)
			}
		}
	}
	for _, fault := range []func(*scenario.Machine){(*scenario.Machine).Kill, isolate, (*scenario.Machine).Stop} {
		m := writerOf(s, hubs)
		sell()
		fault(m)
		sell()
		time.Sleep(10 * time.Second)
		s.Net.Heal()
		m.Start()
		a.await("the sales around a fault", sold)
	}
	settled := func(repeated uint64, check string) {
		for _, m := range hubs {
			awaitSink(s, m, "the totals", func(k *fleet.Sink) bool {
				return k.Written == total && k.Repeated == repeated && k.Missed+k.Waiting == 0 && k.Error == ""
			})
			wantCheck(s, m, check)
		}
		a.await("all sales", sold)
	}
	settled(0, "")

	for _, m := range hubs {
		m.Kill()
	}
	repeated := total - backedUp
	sell()
	for i, m := range hubs {
		restores[i]()
		m.Start()
	}
	settled(repeated, "the stream was restored")

	s.Await("delete the stream", func() error { return o.DeleteStream("SALES") })
	repeated += total
	sell()
	settled(repeated, "the stream was recreated")
}

func TestSinkNamesItsGaps(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a, hub := newArchive(s), s.Hubs("", "hub")[0]
		o := openOffice(s, hub, 1)
		o.publish(3, "1")
		s.Must("purge", o.PurgeStream("SALES"))
		o.publish(2, "2")
		reconfigure(s, hub, a.settings("1s"))
		awaitSink(s, hub, "the first start", func(k *fleet.Sink) bool { return k.Written == 2 && k.Missed == 3 })
		wantCheck(s, hub, "")

		reconfigure(s, hub, "")
		o.publish(4, "3")
		s.Must("purge", o.PurgeStream("SALES"))
		reconfigure(s, hub, a.settings("1h"))
		awaitSink(s, hub, "the gap", func(k *fleet.Sink) bool { return k.Missed == 7 })

		o.publish(5, "4") // the sink holds these for its next file, which the stop writes
		time.Sleep(10 * time.Minute)
		awaitSink(s, hub, "the wait", func(k *fleet.Sink) bool { return k.Waiting == 5 && k.Lag >= 600 && !k.Overdue })
		hub.Stop()
		a.await("the rows", map[string]int{"2": 2, "4": 5})
		hub.Start()
		awaitSink(s, hub, "the position", func(k *fleet.Sink) bool { return k.Missed == 7 })
		wantCheck(s, hub, "4 of the messages 6 to 9")
	})
}

func TestHangingDatabaseHoldsNothingBack(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		db, err := s.Net.Host("db").Listen(":5432") // it never answers
		s.Must("listen", err)
		defer db.Close()
		hub := s.Hubs(`sinks: [{ stream: SALES, postgres: "postgres://u:hush@db:5432/shop?sslmode=disable" }]`, "hub")[0]
		o := openOffice(s, hub, 1)
		o.publish(3, "1")
		time.Sleep(50 * time.Second)
		wantCheck(s, hub, "")
		time.Sleep(11 * time.Second)
		wantCheck(s, hub, "table sales has been failing for 1 min")
		if k := hub.Node().FeatureStatus().Sinks[0]; k.Waiting != 3 || strings.Contains(fmt.Sprint(k), "hush") {
			t.Errorf("status %+v", k)
		}
		began := time.Now()
		o.publish(3, "2")
		s.Must("purge", o.PurgeStream("SALES"))
		s.Must("delete", o.DeleteStream("SALES"))
		hub.Stop()
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("that took %v", took)
		}
	})
}

func TestNodesExposeALeaderWithoutTheSink(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hubs := s.Hubs(a.settings("1s"), "a", "b", "c")
		openOffice(s, hubs[0], 1).publish(1, "1")
		a.await("the row", map[string]int{"1": 1})
		leader := writerOf(s, hubs)
		reconfigure(s, leader, "")
		time.Sleep(5*time.Minute + 30*time.Second)
		for _, m := range hubs {
			if m != leader {
				wantCheck(s, m, "node "+leader.Name+" leads the stream, but has not written")
			}
		}
	})
}

func TestSecondHubStopsASinkUntilAReload(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		first := s.Hubs(a.settings("1s"), "first")[0]
		o := openOffice(s, first, 1)
		o.publish(2, "1")
		a.await("the first hub's rows", map[string]int{"1": 2})
		second := s.Hubs(a.settings("1s"), "second")[0]
		openOffice(s, second, 1).publish(1, "2")
		time.Sleep(2 * time.Minute)
		second.Stop()
		o.publish(1, "3")
		time.Sleep(time.Minute)
		wantCheck(s, first, "another hub writes there")
		a.await("nothing new", map[string]int{"1": 2, "2": 1})
		s.Must("reload", first.Reload())
		a.await("the rest", map[string]int{"1": 2, "2": 1, "3": 1})

		reconfigure(s, first, strings.Replace(a.settings("1s"), "SALES", "OTHER", 1))
		awaitSink(s, first, "the refusal", func(k *fleet.Sink) bool { return strings.Contains(k.Error, "another stream, SALES") })
	})
}

// A trial of a backup runs beside its original, with the same sinks.
func TestRestoredCopyOfARunningHubStopsItsSink(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hub := s.Hubs(a.settings("1s"), "hub")[0]
		o := openOffice(s, hub, 1)
		o.publish(2, "1")
		a.await("the first rows", map[string]int{"1": 2})
		trial := s.Hubs(a.settings("1s"), "trial")[0]
		restore := backUpStream(s, s.Connect(hub), "SALES")
		o.publish(3, "2")
		a.await("the rows after the backup", map[string]int{"1": 2, "2": 3})
		restore(s.Connect(trial))
		for i := range 3 {
			time.Sleep(time.Minute)
			o.publish(1, "3")
			a.await("the original's rows", map[string]int{"1": 2, "2": 3, "3": i + 1})
		}
		wantCheck(s, trial, "another hub writes there")
	})
}

// backUpStream does what `nats stream backup` does. It returns the function that restores the stream.
func backUpStream(s *scenario.Site, nc *nats.Conn, name string) (restore func(*nats.Conn)) {
	request := func(subject string, body []byte) (reply map[string]json.RawMessage) {
		m, err := nc.Request(subject, body, scenario.Patience)
		s.Must(subject, err)
		if json.Unmarshal(m.Data, &reply) == nil && reply["error"] != nil {
			s.T.Fatalf("%s: %s", subject, m.Data)
		}
		return reply
	}
	sub, err := nc.SubscribeSync("chunks")
	s.Must("subscribe", err)
	about := request("$JS.API.STREAM.SNAPSHOT."+name, []byte(`{"deliver_subject":"chunks"}`))
	var chunks [][]byte
	for more := true; more; {
		m, err := sub.NextMsg(scenario.Patience)
		s.Must("read a chunk", err)
		_ = m.Respond(nil) // not every chunk wants an answer
		chunks, more = append(chunks, m.Data), len(m.Data) > 0
	}
	return func(into *nats.Conn) {
		nc = into
		to := request("$JS.API.STREAM.RESTORE."+name, fmt.Appendf(nil, `{"config":%s,"state":%s}`, about["config"], about["state"]))
		for _, chunk := range chunks {
			request(strings.Trim(string(to["deliver_subject"]), `"`), chunk)
		}
	}
}

// The restored stream passes the position again while the sink is away.
func TestSinkNoticesARestoredStream(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			a := newArchive(s)
			hubs := s.Hubs(a.settings("1s"), nodes...)
			o := openOffice(s, hubs[0], len(hubs))
			o.publish(2, "1")
			a.await("the first rows", map[string]int{"1": 2})
			restore := backUpStream(s, s.Connect(hubs[0]), "SALES")
			o.publish(3, "2")
			a.await("the rows after the backup", map[string]int{"1": 2, "2": 3})
			for _, m := range hubs {
				reconfigure(s, m, "")
			}
			s.Must("delete", o.DeleteStream("SALES"))
			restore(s.Connect(hubs[0]))
			o.publish(4, "3")
			for _, m := range hubs {
				reconfigure(s, m, a.settings("1s"))
			}
			a.await("both histories", map[string]int{"1": 2, "2": 3, "3": 4})
			wantCheck(s, writerOf(s, hubs), "from sequence 5 to 2")
			wantCheck(s, writerOf(s, hubs), "first reached the hub between")
		})
	}
}

func TestSinkPassesDamage(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		const victim = `"k7Qx9ZpW2mVb4RtY"`
		a, hub := newArchive(s), s.Hubs("", "hub")[0]
		o := openOffice(s, hub, 1)
		for _, payload := range []string{"1", victim, "2"} {
			o.publish(1, payload)
			o.publish(100, strings.Repeat("3", 1000))
		}
		hub.Stop()
		image := hub.Snapshot()
		for name, content := range image {
			if strings.HasSuffix(name, ".db") {
				image[name] = bytes.ReplaceAll(content, []byte(victim), []byte(strings.ToUpper(victim)))
			}
		}
		hub.ReplaceDisk(image)
		hub.Configure(a.settings("1s"), "")
		hub.Start()
		awaitSink(s, hub, "the gap", func(k *fleet.Sink) bool { return k.Missed > 0 && k.Written > 200 && k.Missed+k.Written == 303 })
		wantCheck(s, hub, "a gap")
	})
}

// A refill is no first start: the lost files had the messages that the stream lacks.
func TestRefillWithHolesFailsTheSinksCheck(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hub := s.Hubs(a.settings("1s"), "hub")[0]
		o := openOffice(s, hub, 1)
		o.publish(2, "1")
		a.await("the rows", map[string]int{"1": 2})
		s.Must("delete a message", o.DeleteMsg("SALES", 1))
		hub.Stop()
		hub.Start()
		time.Sleep(time.Second)
		s.Must("remove the files", os.RemoveAll(a.dir))
		s.Must("recreate the directory", os.Mkdir(a.dir, 0o700))
		a.await("the refill", map[string]int{"1": 1})
		wantCheck(s, hub, "message 1 ")
	})
}

func TestSinkFollowsAnAccountsStreamThatIsScaled(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		const accounts = "accounts { A { jetstream: enabled, users: [{ user: u, password: p }] } }\nno_auth_user: u\n"
		a := newArchive(s)
		hubs := s.Hubs(accounts+strings.Replace(a.settings("1s"), "SALES", "SALES, account: A", 1), "a", "b", "c")
		o := openOffice(s, hubs[0], 1)
		for _, replicas := range []int{3, 1} {
			o.publish(2, "1")
			_, err := o.UpdateStream(&nats.StreamConfig{Name: "SALES", Subjects: []string{"office"}, Replicas: replicas})
			s.Must("scale", err)
			time.Sleep(10 * time.Second)
		}
		o.publish(2, "1")
		for _, m := range hubs {
			awaitSink(s, m, "all rows", func(k *fleet.Sink) bool { return k.Written == 6 && k.Repeated == 0 && k.Error == "" })
			wantCheck(s, m, "")
		}
	})
}

// The restored shop reuses sequences, and its clock is behind its newest message.
func TestSinkKeepsEqualSalesOfARestoredShop(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hub, shop := s.Hubs(a.settings("1s"), "hub")[0], s.AddEdge("shop")
		shop.Clock = time.Hour
		shop.Configure("", "")
		shop.Start()
		token, err := hub.Invite(shop.Name, registry.Rights{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES", Keep: "7d"}}})
		s.Must("invite", err)
		s.Must("join", shop.Join(token))
		sold := 0
		sell := func(n int) {
			till, err := s.Connect(shop).JetStream()
			s.Must("open a till", err)
			for range n {
				s.Await("sell", func() error {
					_, err := till.Publish("pos.1", []byte("1"))
					return err
				})
				sold++
				a.await("each sale", map[string]int{"shop1": sold})
			}
		}
		sell(1)
		shop.Stop()
		shop.Clock = 0
		shop.Start()
		sell(1)
		shop.Stop()
		image := shop.Snapshot()
		for range 2 {
			shop.ReplaceDisk(image)
			shop.Start()
			sell(2)
			shop.Stop()
		}
	})
}
