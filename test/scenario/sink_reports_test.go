package scenario_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

func (o office) add(cfg nats.StreamConfig) {
	_, err := o.AddStream(&cfg)
	o.s.Must("create "+cfg.Name, err)
}

// The directory is missing from the first day, and the hub is killed before that is fixed.
func TestSinkRemembersLossesBeforeItsFirstCommit(t *testing.T) {
	for want, lose := range map[string]func(office, *scenario.Machine){
		"a gap: 5 of the messages 1 to 5": func(o office, hub *scenario.Machine) {
			o.s.Must("purge", o.PurgeStream("SALES"))
			wantCheck(o.s, hub, "5 of the waiting messages have already left")
		},
		"deleted before the sink had written 5 of the messages 1 to 5": func(o office, hub *scenario.Machine) {
			o.s.Must("delete", o.DeleteStream("SALES"))
			openOffice(o.s, hub, 1)
		},
	} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			a, hub := newArchive(s), s.Hubs("", "hub")[0]
			o := openOffice(s, hub, 1)
			s.Must("remove the directory", os.Remove(a.dir))
			reconfigure(s, hub, a.settings("1s"))
			o.publish(5, "1")
			time.Sleep(70 * time.Second)
			lose(o, hub)
			o.publish(1, "2")
			hub.Kill()
			s.Must("create the directory", os.Mkdir(a.dir, 0o700))
			hub.Start()
			a.await("the row", map[string]int{"2": 1})
			wantCheck(s, hub, want)
		})
	}
}

func TestSinkReportsADirectoryEmptiedDuringAStop(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hub := s.Hubs(a.settings("1s"), "hub")[0]
		o := openOffice(s, hub, 1)
		o.publish(2, "1")
		a.await("the rows", map[string]int{"1": 2})
		s.Must("delete a message", o.DeleteMsg("SALES", 1))
		hub.Stop()
		s.Must("remove the files", os.RemoveAll(a.dir))
		s.Must("recreate the directory", os.Mkdir(a.dir, 0o700))
		hub.Start()
		a.await("the refill", map[string]int{"1": 1})
		wantCheck(s, hub, "a gap: message 1 ")
		wantCheck(s, hub, "in the former table or directory")
		wantCheck(s, hub, "under other file names")
	})
}

func TestSinkMissesNoSequenceThatItsStreamNeverHad(t *testing.T) {
	for _, cfg := range []nats.StreamConfig{
		{Name: "SALES", FirstSeq: 1000, Sources: []*nats.StreamSource{{Name: "OLD"}}},
		{Name: "SALES", Mirror: &nats.StreamSource{Name: "OLD"}},
		{Name: "SALES", Mirror: &nats.StreamSource{Name: "OLD", OptStartSeq: 4}},
	} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			hub := s.Hubs(newArchive(s).settings("1s"), "hub")[0]
			js, err := s.Connect(hub).JetStream()
			s.Must("open the office", err)
			o := office{js, s}
			o.add(nats.StreamConfig{Name: "OLD", Subjects: []string{"office"}, MaxMsgs: 2})
			o.publish(5, "1")
			time.Sleep(time.Second)
			o.add(cfg)
			awaitSink(s, hub, "the rows", func(k *fleet.Sink) bool { return k.Written == 2 && k.Missed == 0 })
			wantCheck(s, hub, "")
		})
	}
}

// The origin has lost 2 of 10 messages, and the mirror's limit drops 5 more.
func TestSinkCountsWhatANewMirrorDrops(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hub := s.Hubs(a.settings("1s"), "hub")[0]
		js, err := s.Connect(hub).JetStream()
		s.Must("open the office", err)
		o := office{js, s}
		o.add(nats.StreamConfig{Name: "OLD", Subjects: []string{"office"}, MaxMsgs: 8})
		o.publish(10, "1")
		s.Must("remove the directory", os.Remove(a.dir))
		time.Sleep(time.Second)
		o.add(nats.StreamConfig{Name: "SALES", Mirror: &nats.StreamSource{Name: "OLD"}, MaxMsgs: 3})
		time.Sleep(10 * time.Second)
		s.Must("create the directory", os.Mkdir(a.dir, 0o700))
		awaitSink(s, hub, "the gap", func(k *fleet.Sink) bool { return k.Written == 3 && k.Missed == 5 })
		wantCheck(s, hub, "a gap: 5 of the messages 3 to 7")
	})
}

func TestSinkCountsAGapAtTheStreamsEnd(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hub := s.Hubs(a.settings("1s"), "hub")[0]
		o := openOffice(s, hub, 1)
		o.publish(2, "1")
		a.await("the rows", map[string]int{"1": 2})
		reconfigure(s, hub, "")
		o.publish(3, "2")
		s.Must("purge", o.PurgeStream("SALES"))
		reconfigure(s, hub, a.settings("1s"))
		awaitSink(s, hub, "the gap", func(k *fleet.Sink) bool { return k.Missed == 3 && k.Waiting == 0 })
		wantCheck(s, hub, "3 of the messages 3 to 5")
	})
}

func TestSinksOfTwoAccountsShareAName(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		const accounts = "accounts { A { jetstream: enabled }, B { jetstream: enabled, users: [{ user: u, password: p }] } }\nno_auth_user: u\n"
		b := newArchive(s)
		entry := func(account string, a archive) string {
			return fmt.Sprintf(`{ stream: SALES, account: %s, directory: %q, every: "1s" }`, account, a.dir)
		}
		first, second := entry("A", newArchive(s)), entry("B", b)
		hub := s.Hubs(accounts+"sinks: ["+first+"]", "hub")[0]
		o := openOffice(s, hub, 1)
		for i, list := range []string{first + "," + second, second + "," + first, second} {
			reconfigure(s, hub, accounts+"sinks: ["+list+"]")
			o.publish(1, "1")
			b.await("the rows of B", map[string]int{"1": i + 1})
		}
	})
}

func TestSinkKnowsTheEdgeThroughCopiesAndPauses(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hubs := s.Hubs(a.settings("1s"), "a", "b", "c")
		o := openOffice(s, hubs[0], 1)
		o.add(nats.StreamConfig{Name: "COPY", Mirror: &nats.StreamSource{Name: "SHOPS"}})
		_, err := o.UpdateStream(&nats.StreamConfig{Name: "SALES", Sources: []*nats.StreamSource{{Name: "COPY"}}})
		s.Must("add a source", err)
		sell := joinSeller(s, hubs[0])
		for _, settings := range []string{"", a.settings("1s")} {
			for _, m := range hubs {
				reconfigure(s, m, settings)
			}
			sell("1")
			time.Sleep(10 * time.Second)
		}
		a.await("both sales", map[string]int{"shop1": 2})
	})
}

func TestSinkKnowsTheEdgeWhileItsMirrorIsGone(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hub := s.Hubs(a.settings("1s"), "hub")[0]
		js, err := s.Connect(hub).JetStream()
		s.Must("open the office", err)
		o, mirror := office{js, s}, nats.StreamConfig{Name: "SALES", Mirror: &nats.StreamSource{Name: "SHOPS"}}
		o.add(mirror)
		time.Sleep(2 * time.Second)
		s.Must("delete", o.DeleteStream("SALES"))
		joinSeller(s, hub)("1")
		time.Sleep(10 * time.Second)
		o.add(mirror)
		a.await("the sale", map[string]int{"shop1": 1})
	})
}

// joinSeller joins an edge that exports pos to the stream SHOPS, and returns a function that sells there.
func joinSeller(s *scenario.Site, hub *scenario.Machine) (sell func(payload string)) {
	shop := s.AddEdge("shop")
	shop.Configure("", "")
	shop.Start()
	token, err := hub.Invite("shop", registry.Rights{Exports: []plan.Export{{Subjects: []string{"pos"}, To: "SHOPS", Keep: "7d"}}})
	s.Must("invite", err)
	s.Must("join", shop.Join(token))
	till, err := s.Connect(shop).JetStream()
	s.Must("open a till", err)
	return func(payload string) {
		s.Await("sell", func() error {
			_, err := till.Publish("pos", []byte(payload))
			return err
		})
	}
}

func TestSinkSkipsWhatASourceCopiesAgain(t *testing.T) {
	for _, again := range []func(office) error{
		func(o office) error { return o.DeleteStream("SHOPS") }, // the shop sends everything again
		func(o office) error {
			_, err := o.UpdateStream(&nats.StreamConfig{Name: "SALES", Sources: []*nats.StreamSource{{Name: "SHOPS", FilterSubject: "*"}}})
			return err
		},
	} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			a := newArchive(s)
			hub := s.Hubs(a.settings("1s"), "hub")[0]
			js, err := s.Connect(hub).JetStream()
			s.Must("open the office", err)
			o := office{js, s}
			o.add(nats.StreamConfig{Name: "SALES", Sources: []*nats.StreamSource{{Name: "SHOPS"}}})
			sell := joinSeller(s, hub)
			sell("1")
			sell("1")
			a.await("the first sales", map[string]int{"shop1": 2})
			wantCheck(s, hub, "")
			hub.Stop()
			hub.Start()
			o.JetStreamContext, err = s.Connect(hub).JetStream()
			s.Must("open the office again", err)
			s.Must("make the source start over", again(o))
			sell("2")
			a.await("each sale once", map[string]int{"shop1": 2, "shop2": 1})
			awaitSink(s, hub, "the repeats", func(k *fleet.Sink) bool { return k.Repeated == 2 })
			wantCheck(s, hub, "source SHOPS went back from sequence 2 to 0")
		})
	}
}

// Other subjects refill the origin first, so the sequences that the source copies never fall.
func TestSinkNoticesTheNewHistoryOfAFilteredSource(t *testing.T) {
	for _, restored := range []bool{false, true} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			a := newArchive(s)
			hub := s.Hubs(a.settings("1s"), "hub")[0]
			nc := s.Connect(hub)
			js, err := nc.JetStream()
			s.Must("open the office", err)
			o := office{js, s}
			shops := nats.StreamConfig{Name: "SHOPS", Subjects: []string{"office", "pos"}}
			o.add(shops)
			o.add(nats.StreamConfig{Name: "SALES", Sources: []*nats.StreamSource{{Name: "SHOPS", FilterSubject: "pos"}}})
			sell := func(seq string) { // as a stream republishes an exported message, which keeps its origin
				header := nats.Header{"Petiole-Edge": {"shop"}, "Petiole-Sequence": {seq}, "Petiole-Time": {"2000-01-01T00:00:00Z"}, "Petiole-Republished": {"pos"}}
				s.Must("sell", nc.PublishMsg(&nats.Msg{Subject: "pos", Header: header, Data: []byte(seq)}))
				s.Must("flush", nc.Flush())
				synctest.Wait()
			}
			sell("1")
			restore := backUpStream(s, s.Connect(hub), "SHOPS")
			sell("2")
			a.await("the first sales", map[string]int{"shop1": 1, "shop2": 1})
			s.Must("delete", o.DeleteStream("SHOPS"))
			if restored {
				restore(s.Connect(hub))
			} else {
				o.add(shops)
			}
			o.publish(5, "0")
			sell("2")
			sell("3")
			a.await("each sale once", map[string]int{"shop1": 1, "shop2": 1, "shop3": 1})
			wantCheck(s, hub, "source SHOPS went back")
		})
	}
}

// Each stream holds a message for much less time than the log's sync or the sink's file takes.
func TestSinkWritesBeforeTheStreamForgets(t *testing.T) {
	for name, x := range map[string]struct {
		cfg   nats.StreamConfig
		purge bool
		wait  time.Duration
	}{
		"max_age":   {cfg: nats.StreamConfig{MaxAge: 30 * time.Second, Duplicates: time.Second}, wait: 29 * time.Second},
		"max_msgs":  {cfg: nats.StreamConfig{MaxMsgs: 6}, wait: 2 * time.Second},
		"max_bytes": {cfg: nats.StreamConfig{MaxBytes: 1000}, wait: 2 * time.Second},
		"a purge":   {purge: true, wait: 2 * time.Second},
	} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			a, hub := newArchive(s), s.Hubs("", "hub")[0]
			hub.Stop()
			hub.Configure(a.settings("1h"), `sync_interval: "2m"`)
			hub.Start()
			o := openOffice(s, hub, 1)
			x.cfg.Name, x.cfg.Subjects = "SALES", []string{"office"}
			_, err := o.UpdateStream(&x.cfg)
			s.Must("set the limit", err)
			time.Sleep(time.Second)
			o.publish(3, "1")
			if k := hub.Node().FeatureStatus().Sinks[0]; k.Waiting != 3 {
				t.Errorf("%s: %s", name, k.Summary)
			}
			time.Sleep(time.Millisecond)
			if x.purge {
				s.Must("purge", o.PurgeStream("SALES"))
			}
			time.Sleep(x.wait)
			if n := len(a.rows()); n != 3 {
				t.Errorf("%s: %d rows after %v", name, n, x.wait)
			}
			hub.Kill()
			hub.Start()
			time.Sleep(time.Minute)
			wantCheck(s, hub, "")
		})
	}
}

func TestSinkKeepsItsBatchThroughErrors(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hub := s.Hubs(a.settings("10s"), "hub")[0]
		o := openOffice(s, hub, 1)
		o.publish(1, "1")
		a.await("the first row", map[string]int{"1": 1})
		away := filepath.Join(t.TempDir(), "away")
		s.Must("unmount", os.Rename(a.dir, away))
		o.publish(3, "2")
		time.Sleep(time.Minute)
		s.Must("purge", o.PurgeStream("SALES"))
		s.Must("mount", os.Rename(away, a.dir))
		a.await("the rows that only the sink had", map[string]int{"1": 1, "2": 3})
		wantCheck(s, hub, "")
	})
}

func TestSinkRefusesAMirrorOfAFilteredMirror(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hub := s.Hubs(newArchive(s).settings("1s"), "hub")[0]
		js, err := s.Connect(hub).JetStream()
		s.Must("open the office", err)
		o := office{js, s}
		o.add(nats.StreamConfig{Name: "ALL", Subjects: []string{"a", "b"}})
		o.add(nats.StreamConfig{Name: "SOME", Mirror: &nats.StreamSource{Name: "ALL", FilterSubject: "a"}})
		o.add(nats.StreamConfig{Name: "SALES", Mirror: &nats.StreamSource{Name: "SOME"}})
		time.Sleep(70 * time.Second)
		wantCheck(s, hub, "mirrors SOME, a mirror with a filter")
	})
}

// A service splits a sale into equal lines, and passes its headers on. The sink comes later.
func TestSinkWritesMessagesWithCopiedOriginHeaders(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a, hub := newArchive(s), s.Hubs("", "hub")[0]
		o, nc := openOffice(s, hub, 1), s.Connect(hub)
		o.add(nats.StreamConfig{Name: "LINES", Subjects: []string{"line"}, RePublish: &nats.RePublish{Source: "line", Destination: "office"}})
		for _, subject := range []string{"office", "office", "line", "line"} {
			m := &nats.Msg{Subject: subject, Data: []byte("1"), Header: nats.Header{
				"Petiole-Edge": {"leeds"}, "Petiole-Sequence": {"7"}, "Petiole-Time": {"2026-03-02T10:00:00Z"},
				"Nats-Stream": {"POS"}, "Petiole-Republished": {"pos"},
			}}
			s.Must("publish without a reply", nc.PublishMsg(m))
			_, err := o.PublishMsg(m)
			s.Must("publish", err)
		}
		reconfigure(s, hub, a.settings("1s"))
		a.await("the rows", map[string]int{"leeds1": 8}) // files skip an ID that they have
	})
}

// The marks of the fleet are too large for each commit, and the writer ends before it saves that of the last sale.
func TestNextWriterKnowsTheLatestRowsOfAFleet(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hub := s.Hubs(a.settings("1s"), "hub")[0]
		openOffice(s, hub, 1)
		nc := s.Connect(hub)
		send := func(shop int, stream, year string) { // as a stream republishes an exported message
			s.Must("send", nc.PublishMsg(&nats.Msg{Subject: "office", Header: nats.Header{
				"Petiole-Edge": {fmt.Sprint(shop)}, "Petiole-Stream": {stream}, "Petiole-Sequence": {year},
				"Petiole-Time": {year + "-01-01T00:00:00Z"}, "Petiole-Republished": {"office"},
			}}))
		}
		for shop := range 40 {
			send(shop, "POS", "1990")
		}
		awaitSink(s, hub, "the fleet", func(k *fleet.Sink) bool { return k.Sequence == 40 })
		send(0, "POS", "1991")
		awaitSink(s, hub, "the last sale", func(k *fleet.Sink) bool { return k.Sequence == 41 })
		reconfigure(s, hub, a.settings("2s"))
		send(0, "REDUCED_SALES", "1991")
		awaitSink(s, hub, "the change", func(k *fleet.Sink) bool { return k.Sequence == 42 })
		wantCheck(s, hub, "a new rule sends changes")
	})
}
