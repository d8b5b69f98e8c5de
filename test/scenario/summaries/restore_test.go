package summaries

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet"
	"petiole/internal/testkit/transfertest"
)

func TestBackupIsReducedByItsOwnRule(t *testing.T) {
	for last, next := range map[string]string{"1000/1": bySubject("every=1h stats=sum,max"), "1000": raw} {
		run(t, bySubject(hourly), func(p *plant) {
			p.publish(1)
			p.await(counts{reduced: 1, open: 1})
			p.publish(10, 100) // in the backup, but not in its window
			backup := must(p.edge.Backup())
			p.export(next)
			p.expect("111/3 partial")
			p.edge.Stop()
			p.edge.Restore(backup)
			p.start()
			p.expect("111/3 partial", "111/3 partial") // readers know this repeat
			p.publish(1000)
			if next != raw {
				p.repeats = 1
				p.finish(4)
			}
			p.expect("111/3 partial", "111/3 partial", last)
		})
	}
}

func TestRuleIsEditedAfterAPowerCut(t *testing.T) {
	for _, next := range []string{bySubject("every=30m stats=sum"), raw} {
		run(t, bySubject(hourly), func(p *plant) {
			p.publish(1)
			p.await(counts{reduced: 1, open: 1})
			p.publish(10, 100) // in no record yet; a backup would give them to this rule
			p.edge.PowerCut()
			p.configure(next)
			p.start()
			p.expect("111/3 partial")
			if next != raw {
				p.await(counts{reduced: 3})
			}
		})
	}
}

func TestBackupIsOlderThanTheRule(t *testing.T) {
	for _, first := range []string{raw, bySubject(hourly)} { // a plan's rule arrives after the start
		run(t, raw, func(p *plant) {
			p.publish(0) // so the backup knows the incarnation
			p.expect("0")
			p.hub.Stop()
			p.publish(1, 2)
			backup := must(p.edge.Backup())
			p.publish(3)
			p.hub.Start()
			p.expect("0", "1", "2", "3")
			p.hub.Stop()
			p.edge.Stop()
			p.edge.Restore(backup)
			p.configure(first)
			p.start()
			p.publish(10) // may get a sequence that the hub has
			p.edge.PowerCut()
			p.start()
			p.export(bySubject(hourly))
			p.awaitFailure("OUT/raw", "older than the rule")
			p.hub.Start()
			p.finish(1)
			p.expect("0", "1", "2", "3", "10/1")
		})
	}
}

// The hub's position comes from a run that the backup does not know.
func TestRuleSkipsOnlyProvenReadings(t *testing.T) {
	for name, c := range map[string]struct {
		otherBackup bool
		more        []any
		sent        []string
		reduced     int
		summaries   []string
	}{
		"the same batch": {false, nil, []string{"1", "2"}, 1, []string{"100/1"}},
		"a longer batch": {false, []any{3}, []string{"1", "2", "3"}, 3, []string{"3/2 partial", "100/1"}},
		"another backup": {true, []any{10, 20}, []string{"10", "20"}, 3, []string{"3/2 partial", "100/1"}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, raw, func(p *plant) {
				p.hub.Stop()
				empty := must(p.edge.Backup())
				p.publish(1, 2)
				backup := must(p.edge.Backup())
				p.edge.Stop()
				if c.otherBackup {
					p.edge.Restore(empty)
				}
				p.start()
				p.publish(c.more...)
				p.hub.Start()
				p.expect(c.sent...)
				p.edge.Stop()
				p.edge.Restore(backup)
				p.configure(bySubject(hourly))
				p.start()
				p.publish(100)
				p.finish(c.reduced)
				p.expect(append(c.sent, c.summaries...)...)
				if l, _ := p.ledger("OUT/raw"); l.PossibleDuplicates.Msgs != uint64(c.reduced-1) {
					p.T.Errorf("%d of the backup's readings count as possible repeats, want %d", l.PossibleDuplicates.Msgs, c.reduced-1)
				}
			})
		})
	}
}

// The store goes back and is used. Then a newer snapshot brings back the reading 2, whose result the hub may have.
func TestSnapshotIsNewerThanTheStore(t *testing.T) {
	for repeats, sent := range [][]string{{"1"}, {"1", "2"}} {
		run(t, "", func(p *plant) {
			p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}})
			p.export(`{stream: APP, to: OUT, reduce: changes}`)
			p.publish(1)
			p.expect("1")
			backup := must(p.edge.Backup())
			if repeats == 0 {
				p.hub.Stop()
			}
			p.publish(2)
			time.Sleep(time.Minute)
			snapshot := must(transfertest.Take(p.client, "APP", nil))
			p.edge.Stop()
			p.edge.Restore(backup)
			p.start()
			if repeats == 0 {
				p.hub.Start()
			}
			p.publish(3)
			p.expect(append(sent, "3")...)
			p.Must("delete the stream", p.js.DeleteStream("APP"))
			must(snapshot.Restore(p.client))
			p.expect(append(sent, "3", "2")...)
			if l, _ := p.ledger("OUT/raw"); l.PossibleDuplicates.Msgs != uint64(repeats) {
				p.T.Errorf("%d readings count as possible repeats, want %d", l.PossibleDuplicates.Msgs, repeats)
			}
		})
	}
}

func TestRestoredHubGetsTheResultsAgain(t *testing.T) {
	run(t, bySubject(hourly), func(p *plant) {
		backup := must(p.hub.Backup())
		p.publish(1, 2)
		p.finish(2)
		p.edge.Stop() // the hold follows the hub
		p.hub.Stop()
		p.hub.Restore(backup)
		p.hub.Start()
		p.start()
		p.expect("3/2")
	})
}

func TestKeepOutlastsAnEdit(t *testing.T) {
	for _, next := range []string{strings.Replace(bySubject(hourly), "OUT", "NEXT", 1), `{subjects: "plant.>", to: OUT, keep: "30d"}`} {
		run(t, bySubject(hourly), func(p *plant) {
			backup := must(p.hub.Backup())
			p.publish(1, 2)
			p.finish(2)
			p.export(next)
			time.Sleep(time.Minute)
			p.hub.Stop()
			p.hub.Restore(backup)
			p.export(bySubject(hourly))
			p.hub.Start()
			p.expect("3/2")
		})
	}
}

func TestHubLosesWhatItGotBeforeARuleBeganOrEnded(t *testing.T) {
	for _, c := range []struct{ before, after, first, second string }{
		{raw, bySubject(hourly), "1", "2/1"},
		{bySubject(hourly), raw, "1/1", "2"},
	} {
		run(t, c.before, func(p *plant) {
			backup := must(p.hub.Backup())
			deliver := func(value int, export string, want ...string) {
				p.publish(value)
				if export != raw {
					p.finish(1)
				}
				p.expect(want...)
			}
			deliver(1, c.before, c.first)
			p.export(c.after)
			deliver(2, c.after, c.first, c.second)
			if l, _ := p.ledger("OUT"); l.Lost.Total().Msgs > 0 {
				p.T.Errorf("the edit has lost %+v", l.Lost)
			}
			p.edge.Stop()
			p.hub.Stop()
			p.hub.Restore(backup)
			p.hub.Start()
			p.start()
			p.Await("the loss", func() error {
				l, _ := p.ledger("OUT")
				if lost := l.Lost[fleet.HubRestored].Msgs + l.Lost[fleet.HubDeleted].Msgs; lost == 0 || lost+uint64(len(p.stored())) != 2 {
					return fmt.Errorf("the hub has %d of 2, and the ledgers say %+v", len(p.stored()), l)
				}
				return nil
			})
		})
	}
}

func TestNoNewReadingJoinsAWindowOfABackupWithoutTheRule(t *testing.T) {
	run(t, "", func(p *plant) {
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}})
		p.publish(1)
		backup := must(p.edge.Backup())
		p.export(bySubject(hourly))
		p.publish(2, 3)
		p.finish(3)
		p.edge.Stop()
		p.clock.Store(morning.UnixNano())
		p.edge.Restore(backup)
		p.configure("")
		p.start()
		p.publish(100)
		p.edge.Stop()
		p.configure(bySubject(hourly))
		p.start()
		p.repeats = 1
		p.finish(2)
		p.expect("6/3", "1/1 partial", "100/1")
	})
}

// Each reading is a power of ten.
func TestImageOfTheStoreIsPutBack(t *testing.T) {
	for _, late := range []bool{false, true} {
		run(t, bySubject(hourly), func(p *plant) {
			p.putBackImage(1, 10)
			p.publish(100)
			if late {
				p.await(counts{reduced: 2, open: 2})
				p.hub.Start()
				p.awaitFailure("OUT/raw", "an old copy of the store")
				return
			}
			time.Sleep(5 * time.Second)
			p.hub.Start()
			p.repeats = 1
			p.finish(2)
			p.expect("11/2", "1/1 partial", "100/1")
			if _, failure := p.ledger("OUT/raw"); failure != "" {
				p.T.Error(failure)
			}
		})
	}
}

func TestRefetchLeavesOutReducedReadings(t *testing.T) {
	keep := func(export string) string { return strings.Replace(export, "}", `, keep: "7d"}`, 1) }
	run(t, "", func(p *plant) {
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>", "other"}})
		p.export(keep(raw))
		p.publish(1)
		p.expect("1")
		backup := must(p.hub.Backup())
		p.publish(2)
		p.expect("1", "2")
		p.export(keep(bySubject(hourly)))
		p.publish(10)
		p.publishOn("other", 0)
		p.publish(20)
		p.finish(2)
		p.export(keep(raw))
		p.publish(3)
		p.expect("1", "2", "30/2", "3")
		for range 2 {
			p.hub.Stop()
			p.hub.Restore(backup)
			p.hub.Start()
			p.expect("1", "30/2", "2", "3")
			p.Await("a sound ledger", func() error {
				if l, failure := p.ledger("OUT"); l.Waiting+l.Lost.Total().Msgs+l.PossibleDuplicates.Msgs > 0 || failure != "" {
					return fmt.Errorf("got %+v; %s", l, failure)
				}
				return nil
			})
		}
	})
}

// putBackImage publishes first, takes an image, and lets the hub get the result of second. It then starts
// the image while the hub is down.
func (p *plant) putBackImage(first, second any) {
	p.publish(first)
	time.Sleep(time.Second) // the hub acknowledges a change
	p.edge.Stop()
	image := p.edge.Snapshot()
	p.start()
	p.publish(second)
	p.finish(2)
	p.edge.Stop()
	p.hub.Stop()
	p.clock.Store(morning.Add(time.Minute).UnixNano())
	p.edge.ReplaceDisk(image)
	p.start()
}

func TestImageCrashesBeforeItHasALink(t *testing.T) {
	for _, rule := range []string{hourly, "changes"} {
		run(t, bySubject(rule), func(p *plant) {
			p.putBackImage(1, 10)
			p.publish(1)
			p.edge.PowerCut()
			p.start()
			p.hub.Start()
			p.awaitFailure("OUT/raw", "an old copy of the store")
		})
	}
}

// A limit that is far away lets the readings wait for the hub.
func TestReadingsOfAnImageWaitForTheHub(t *testing.T) {
	for rule, want := range map[string][]string{hourly: {"11/2", "1/1 partial", "1/1"}, "changes": {"1", "10", "1"}} {
		run(t, "", func(p *plant) {
			p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}, MaxBytes: 1e7})
			p.export(bySubject(rule))
			p.putBackImage(1, 10)
			p.publish(1)
			time.Sleep(5 * time.Second)
			p.hub.Start()
			if rule == hourly { // the image has an open window
				p.repeats = 1
			}
			p.finish(2)
			p.expect(want...)
			if _, failure := p.ledger("OUT/raw"); failure != "" {
				p.T.Error(failure)
			}
		})
	}
}

func TestRestoredHubCountsWhatAFormerTargetLacks(t *testing.T) {
	for _, export := range []string{raw, bySubject("changes")} {
		run(t, export, func(p *plant) {
			p.clock.Store(time.Now().UnixNano())
			lost := func() (n uint64) {
				for _, e := range must(p.hub.Edges()).Edges {
					for _, x := range e.Exports {
						n += x.Lost
					}
				}
				return n
			}
			p.publish(1)
			time.Sleep(time.Minute)
			backup := must(p.hub.Backup())
			p.publish(2, 3)
			p.expect("1", "2", "3")
			p.export(strings.Replace(export, "OUT", "NEXT", 1))
			time.Sleep(time.Minute)
			if lost() > 0 {
				p.T.Error("the edit has lost messages")
			}
			p.hub.Stop()
			p.hub.Restore(backup)
			p.hub.Start()
			p.Await("the loss", func() error {
				if n := lost(); n != 2 {
					return fmt.Errorf("the hub counts %d", n)
				}
				return nil
			})
		})
	}
}

func TestBackupIsOlderThanTheTarget(t *testing.T) {
	next := strings.Replace(bySubject(hourly), "OUT", "NEXT", 1)
	for _, first := range []string{bySubject(hourly), next} { // a plan arrives after the start
		run(t, bySubject(hourly), func(p *plant) {
			p.publish(1, 2)
			backup := must(p.edge.Backup())
			p.finish(2)
			p.edge.Stop()
			p.hub.Stop()
			p.edge.Restore(backup)
			p.configure(first)
			p.start()
			time.Sleep(time.Second)
			p.export(next)
			p.hub.Start()
			p.expectIn("NEXT", "3/2 partial")
			p.awaitFailure("NEXT", "may be in both streams")
		})
	}
}
