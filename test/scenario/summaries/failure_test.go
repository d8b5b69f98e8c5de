package summaries

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/service"
	"petiole/storage"
)

// Each sale is a power of ten, so a digit of the total shows how often it counts.
func TestNoSaleCountsTwiceAfterARestore(t *testing.T) {
	run(t, bySubject(hourly), func(p *plant) {
		p.publish(1)
		p.await(counts{reduced: 1, open: 1})
		p.publish(10) // in the backup, but not in its window
		backup, err := p.edge.Backup()
		p.Must("back up", err)
		p.publish(100)
		p.advance(61 * time.Minute)
		p.expect("111/3")
		p.edge.PowerCut()
		p.edge.Restore(backup)
		p.advance(-2 * time.Minute) // the next sales belong to the same hour
		p.start()
		p.publish(1000)
		p.edge.PowerCut()
		p.start()
		p.publish(10000)
		p.finish(4)
		p.expect("111/3", "11/2 partial", "11000/2")

		largest := map[string]summary{}
		for _, m := range p.stored() {
			var s summary
			p.Must("decode", json.Unmarshal(m.Data, &s))
			if key := summaryID(m); s.Count > largest[key].Count {
				largest[key] = s
			}
		}
		var total int64
		for _, s := range largest {
			total += must(s.Fields["value"].Sum.Int64())
		}
		if total != 11111 {
			p.T.Errorf("a reader finds a total of %d", total)
		}
	})
}

// backUpStream returns a function that replaces the stream by its backup.
func (p *plant) backUpStream(name string) (restore func()) {
	sub := must(p.client.SubscribeSync("backup"))
	var backup struct {
		Config json.RawMessage `json:"config"`
	}
	request := func(subject string, body []byte) []byte {
		return must(p.client.Request(subject, body, time.Minute)).Data
	}
	p.Must("back up", json.Unmarshal(request("$JS.API.STREAM.SNAPSHOT."+name, []byte(`{"deliver_subject":"backup"}`)), &backup))
	var archive []byte
	for m := must(sub.NextMsg(time.Minute)); len(m.Data) > 0; m = must(sub.NextMsg(time.Minute)) {
		archive = append(archive, m.Data...)
	}
	return func() {
		var upload struct {
			To string `json:"deliver_subject"`
		}
		p.Must("delete", p.js.DeleteStream(name))
		p.Must("restore", json.Unmarshal(request("$JS.API.STREAM.RESTORE."+name, must(json.Marshal(backup))), &upload))
		request(upload.To, archive)
		request(upload.To, nil)
	}
}

func TestRestoredStreamIsNotReducedAgain(t *testing.T) {
	run(t, `{stream: APP, to: OUT, reduce: "`+hourly+`"}`, func(p *plant) {
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}})
		p.publish(1, 10)
		restore := p.backUpStream("APP")
		p.publish(100)
		p.await(counts{reduced: 3, open: 3})
		restore()
		p.publish(1000)
		p.finish(4)
		p.expect("1111/4")

		p.export(`{stream: APP, to: NEXT, reduce: "` + hourly + `"}`)
		restore()
		p.publish(10000)
		time.Sleep(time.Minute)
		p.advance(2 * time.Hour)
		p.expectIn("NEXT", "10000/1")
	})
}

func TestClockIsSet(t *testing.T) {
	const year = 365 * 24 * time.Hour
	run(t, bySubject(hourly), func(p *plant) {
		p.publish(1)
		p.advance(year)
		p.publish(2)
		p.await(counts{reduced: 2, open: 1})
		p.advance(-year)
		p.expect("1/1", "2/1 partial")
		p.publish(3, 4) // their timestamps are a year ahead
		p.await(counts{reduced: 4, open: 2})
		p.edge.PowerCut()
		p.advance(2 * time.Hour)
		p.start()
		p.expect("1/1", "2/1 partial", "7/2")
	})
}

// fill stops the hub, and publishes different readings until the edge refuses one.
func (p *plant) fill() (n int) {
	p.hub.Stop()
	p.edge.Stop()
	p.limits = "max_file_store: 1MB"
	p.configure(raw)
	p.start()
	for ; n < 1000; n++ {
		if _, err := p.js.Publish(sensor, fmt.Append(nil, n, strings.Repeat(" ", 4000))); err != nil {
			return n
		}
	}
	p.T.Fatal("the edge does not become full")
	return n
}

func TestRuleMakesRoomOnAFullEdge(t *testing.T) {
	run(t, raw, func(p *plant) {
		n := p.fill()
		p.advance(2 * time.Hour)
		p.export(bySubject(hourly))
		p.await(counts{reduced: uint64(n)})
		p.publish("5" + strings.Repeat(" ", 9000))
		p.hub.Start()
		p.finish(n + 1)
		p.expect(fmt.Sprint(n*(n-1)/2, "/", n), "5/1")
	})
}

func TestResultsWaitForRoom(t *testing.T) {
	run(t, raw, func(p *plant) {
		n := p.fill()
		p.export(bySubject("changes"))
		p.awaitFailure("OUT/raw", "no room")
		if bytes := streamOf(p.edge, "REDUCED_OUT").State().Bytes; bytes == 0 || bytes > 80<<10 {
			p.T.Errorf("the results exceed the limit by %d bytes", bytes)
		}
		p.edge.Stop()
		p.start()
		p.hub.Start()
		p.finish(n)
		if got := len(p.stored()); got != n {
			p.T.Errorf("the hub has %d of %d changes", got, n)
		}
	})
}

func TestPurgedReadingsAreLost(t *testing.T) {
	run(t, raw, func(p *plant) {
		n := uint64(p.fill())
		p.export(bySubject("changes"))
		p.awaitFailure("OUT/raw", "no room")
		before, _ := p.ledger("OUT/raw")
		p.Must("purge", p.js.PurgeStream("EXPORT_OUT"))
		p.edge.PowerCut()
		p.start()
		if l := p.await(counts{reduced: before.Stored, lost: n - before.Stored}); l.Lost[fleet.Deleted].Msgs != n-before.Stored {
			p.T.Errorf("the causes are %+v", l.Lost)
		}
	})
}

func TestFullDisk(t *testing.T) {
	run(t, raw, func(p *plant) {
		p.hub.Stop()
		p.publish(1, 2)
		p.edge.Disk.Fill()
		p.export(bySubject(hourly))
		p.hub.Start()
		time.Sleep(time.Minute)
		p.edge.Disk.MakeRoom()
		p.finish(2)
		p.expect("3/2")
	})
}

func TestDamagedState(t *testing.T) {
	write := func(skip uint64, state ...storage.KV) func(*jetstream.Stream) error {
		return func(st *jetstream.Stream) error {
			return st.StoreReduced(context.Background(), &command.Reduced{Step: st.ReducerState().Step + 1 + skip, State: state}, service.NoOverdraft)
		}
	}
	for name, damage := range map[string]func(*jetstream.Stream) error{
		"a lost record":   write(1),
		"a lost head":     write(0, storage.KV{Key: "head"}),
		"a lost position": write(0, storage.KV{Key: "progress"}),
		"a lost stream":   (*jetstream.Stream).Delete,
	} {
		t.Run(name, func(t *testing.T) {
			run(t, bySubject(hourly), func(p *plant) {
				p.publish(1)
				p.advance(time.Hour)
				p.publish(2, 3)
				p.await(counts{reduced: 3, open: 2})
				p.expect("1/1")
				p.Must("damage", damage(streamOf(p.edge, "REDUCED_OUT")))
				p.edge.Stop()
				p.start()
				p.publish(4)
				p.await(counts{reduced: 2, open: 1, lost: 2})
				p.edge.PowerCut()
				p.advance(2 * time.Hour)
				p.start()
				p.expect("1/1", "4/1")
				if lost := p.await(counts{reduced: 2, lost: 2}).Lost[fleet.Damaged]; !lost.Unknown || !lost.Recent(time.Now()) {
					p.T.Errorf("the damage is reported as %+v", lost)
				}
			})
		})
	}
}

// One record of these results exceeds the limit. Smaller ones pass, and no client is refused.
func TestLargeRecordIsNoRefusal(t *testing.T) {
	run(t, "", func(p *plant) {
		p.edge.Stop()
		p.limits = "max_file_store: 100KB"
		p.configure(bySubject("every=1h by=k fields=v"))
		p.start()
		const n = 300
		for i := range n {
			p.publish(fmt.Sprintf(`{"v":1,"k":"%200d"}`, i))
		}
		p.finish(n)
		if st := must(p.edge.Status()); len(st.Troubles()) > 0 {
			p.T.Errorf("the check fails: %v", st.Troubles())
		}
	})
}
