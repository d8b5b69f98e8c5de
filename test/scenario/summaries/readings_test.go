package summaries

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/rule"
	"petiole/internal/testkit/effort"
	"petiole/node/ops/dryrun"
	"petiole/sync/reduce"
)

// Through power cuts, the hub gets what a dry run promises.
func TestPowerCutsChangeNoResultOfAnyFormat(t *testing.T) {
	n := effort.Pick(3, *cuts)
	// A layout takes a name, a value and a time.
	for text, layout := range map[string]string{
		"changes fields=v,h by=id deadband=20%,h:0 heartbeat=10m":       `{"id":%d,"v":%d,"t":%d,"h":nan}`,
		"shifts=08:10,08:25,09:00 fields=v by=id time=t stats=increase": `{"id":%d,"v":%d,"t":%d}`,
		"changes read=kepware deadband=20 every=5m hold=12m":            `{"values":[{"id":%d,"v":%d,"t":%d},{"id":"on","v":true}]}`,
		"every=1m read=opcua time=tag wait=2s":                          `{"Payload":{"%d":%d,"b":1},"Timestamp":%d}`,
		"changes read=senml":                                            `[{"n":"%d","v":%d,"t":%d},{"n":"b","vb":true}]`,
	} {
		t.Run(text, func(t *testing.T) {
			random, dry := rand.New(rand.NewPCG(1, 2)), dryrun.New(must(rule.Parse(text)), 0)
			var readings []reading
			for i := range 15 * n {
				at := morning.Add(time.Duration(i) * 70 * time.Second)
				data := fmt.Sprintf(layout, random.IntN(3), random.IntN(100), at.Unix()-random.Int64N(200))
				readings = append(readings, reading{at, sensor, data})
				dry.Add(reduce.Reading{Seq: uint64(i + 1), Time: at.UnixNano(), Subject: sensor, Data: []byte(data)})
			}
			report := dry.Finish()
			got, want := digest(results(t, bySubject(text), readings, n)), fmt.Sprintf("%d results, %.16s", report.Results.Msgs, report.SHA256)
			if got != want || report.Results.Msgs < 5 {
				t.Errorf("%s after power cuts, %s in a dry run", got, want)
			}
		})
	}
}

const bothKinds = "changes " + hourly

func TestLostChangeLeavesWindowsOpen(t *testing.T) {
	run(t, bySubject(bothKinds), func(p *plant) {
		p.publish(1)
		p.expect("1")
		p.hub.Stop()
		p.publish(10)
		p.await(counts{reduced: 2, open: 2})
		p.Must("purge", p.js.PurgeStream("REDUCED_OUT"))
		p.hub.Start()
		p.publishOn("plant.m2.temp", "linked")
		p.expect("1", "linked")
		p.publish(10, 10)
		p.advance(2 * time.Hour)
		p.expect("1", "linked", "10", "31/4")
	})
}

func TestImageClosesWindowsAndForgetsValues(t *testing.T) {
	run(t, bySubject(bothKinds), func(p *plant) {
		p.putBackImage(1, 10)
		p.publish(1)
		time.Sleep(5 * time.Second)
		p.hub.Start()
		p.await(counts{reduced: 2, open: 1})
		p.advance(2 * time.Hour)
		p.expect("1", "10", "11/2", "1/1 partial", "1", "1/1")
	})
}

// The backup has a base, but no open window.
func TestRestoreForgetsBases(t *testing.T) {
	run(t, bySubject(hourly+",increase"), func(p *plant) {
		p.publish(100)
		p.finish(1)
		backup := must(p.edge.Backup())
		p.publish(110)
		p.finish(2)
		p.edge.Stop()
		p.edge.Restore(backup)
		p.start()
		p.publish(120, 121)
		p.advance(2 * time.Hour)
		p.expect("100/1", "110/1", "241/2")
		if last := string(p.stored()[2].Data); !strings.Contains(last, `"increase":1,"starts":1}`) {
			p.T.Errorf("got %s", last)
		}
	})
}

// Each tag of the second message pushes a window out, and one record must take all those summaries.
func TestOneMessageClosesAllWindows(t *testing.T) {
	run(t, bySubject(hourly+" read=senml"), func(p *plant) {
		p.hub.Stop()
		var records []byte
		for i := range reduce.MaxTags {
			records = fmt.Appendf(records, `,{"n":"%d","v":1}`, i)
		}
		p.publish(`[{"bn":"a"}`+string(records)+"]", `[{"bn":"b"}`+string(records)+"]")
		p.Await("the summaries", func() error {
			if l, failure := p.ledger("OUT"); l.Waiting != reduce.MaxTags {
				return fmt.Errorf("%d wait; %s", l.Waiting, failure)
			}
			return nil
		})
	})
}

func TestExpectFindsRenamedFields(t *testing.T) {
	run(t, `{subjects: "plant.>", to: OUT, expect: "2m", reduce: "changes read=json fields=v"}`, func(p *plant) {
		quietAfter := func(minutes int, payloads ...string) bool {
			for i := range 2 * minutes {
				p.clock.Store(time.Now().UnixNano())
				p.publish(payloads[i%len(payloads)])
				time.Sleep(30 * time.Second)
			}
			return strings.Contains(string(must(json.Marshal(must(p.edge.Status())))), "a rule skips do not count")
		}
		got := [...]bool{quietAfter(4, `{"v":1}`, `{"rssi":1}`), quietAfter(4, `{"V":1}`), quietAfter(1, `{"v":1}`)}
		if got != [...]bool{false, true, false} {
			p.T.Errorf("the alarms for partial updates, a rename and its end are %v", got)
		}
	})
}

func TestLoneResultLeavesAtOnce(t *testing.T) {
	run(t, bySubject("changes"), func(p *plant) {
		p.publish(1)
		p.expect("1")
		time.Sleep(time.Second)
		p.publish(2)
		time.Sleep(50 * time.Millisecond) // the simulated line and disks need less
		if n := len(p.stored()); n != 2 {
			p.T.Errorf("the hub has %d results", n)
		}
	})
}
