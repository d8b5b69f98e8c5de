package reduce

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

var tagFormats = []string{"kepware", "opcua", "senml"}

// tagMessage returns a gateway's message with the tags from first to before end.
func tagMessage(format string, first, end, value int) string {
	layout := map[string][3]string{
		"kepware": {`{"timestamp":1767225600000,"values":[`, `{"id":"Channel1.Device1.Tag%d","v":%d.25,"q":true,"t":1767225600000}`, `]}`},
		"opcua":   {`{"Messages":[{"DataSetWriterId":1,"Payload":{`, `"Tag%d":{"Value":%d.25,"SourceTimestamp":"2026-01-01T00:00:00.123Z"}`, `}}]}`},
		"senml":   {`[{"bn":"urn:dev:ow:10e2073a01080063:","bt":1767225600},`, `{"n":"tag%d","u":"Cel","v":%d.25}`, `]`},
	}[format]
	var tags []string
	for i := first; i < end; i++ {
		tags = append(tags, fmt.Sprintf(layout[1], i, value))
	}
	return layout[0] + strings.Join(tags, ",") + layout[2]
}

// randomReadings have the fields v, k and t, and Kepware's tags. Some are broken.
func randomReadings(rng *rand.Rand, n uint64) (list []Reading) {
	now := epoch
	for i := range n {
		now += rng.Int64N(3) * int64(30*time.Second)
		data := fmt.Appendf(nil, `{"v":%.2f,"k":%d,"t":%d,"values":[{"id":%[2]d,"v":%.2[1]f},{"id":1,"v":%[4]d,"t":0,"q":%t}]}`,
			rng.NormFloat64()*30, rng.IntN(2), now+int64(rng.NormFloat64()*3e11), i, rng.IntN(4) > 0)
		list = append(list, Reading{Seq: i + 1, Time: now, Arrival: now, Subject: fmt.Sprint("s.", rng.IntN(5)), Data: data[rng.IntN(20)/19:]})
	}
	return list
}

func TestBothKindsEqualEachAlone(t *testing.T) {
	readings := randomReadings(rand.New(rand.NewPCG(1, 0)), 300)
	results := func(text string) []Result {
		d := newDriver(t, text)
		d.maxKeys = 8
		for _, m := range readings {
			d.Add(m)
		}
		d.finish()
		return d.sent
	}
	const changes = " changes deadband=50% heartbeat=10m "
	for _, c := range []struct{ read, every string }{
		{"read=json fields=v by=k", " every=5m time=t stats=increase,last"},
		{"read=json fields=k", " every=5m time=v"}, // no time is usable
		{"read=kepware", " every=5m hold=7m"},
	} {
		var halves [2][]Result
		for _, m := range results(c.read + changes + c.every) {
			if IsSummary(m.Header) {
				halves[1] = append(halves[1], m)
			} else {
				halves[0] = append(halves[0], m)
			}
		}
		if halves[0] == nil || !reflect.DeepEqual(halves, [2][]Result{results(c.read + changes), results(c.read + c.every)}) {
			t.Errorf("%s: the results differ", c)
		}
	}
}

// A counter gains 1 in each step of 7 minutes, and a machine always runs. The edge goes back to a backup.
func TestRestoresDoubleNothing(t *testing.T) {
	const step, steps, failure = 7 * time.Minute, 30, 20
	for backup := range failure {
		d := newDriver(t, "every=5m fields=n,on stats=increase hold=7m")
		var head []byte
		var state map[string][]byte
		for i := range steps {
			if i == failure {
				d.stored, d.state = head, state
				d.restart()
				for d.CloseEarly() {
				}
				d.MarkRestored(epoch)
			}
			d.add(time.Duration(i)*step, "s", fmt.Sprintf(`{"n":%d,"on":true}`, 100+i))
			d.commit()
			if i == backup {
				head, state = d.stored, maps.Clone(d.state)
			}
		}
		d.finish()
		type summary struct {
			Partial bool
			Fields  map[string]struct{ Increase, Integral int }
		}
		var increase, integral int
		seen := map[string]bool{}
		for _, m := range d.sent {
			var s summary
			if err := json.Unmarshal(m.Data, &s); err != nil || seen[string(m.Header)] && !s.Partial {
				t.Fatalf("backup %d: %s is malformed, or repeats an ID: %v", backup, m.Data, err)
			}
			if !seen[string(m.Header)] {
				increase, integral = increase+s.Fields["n"].Increase, integral+s.Fields["on"].Integral
			}
			seen[string(m.Header)] = true
		}
		// The step across the restore is lost, and so is the window that was open, unless the backup has it.
		want := [2]int{steps - 3, (steps*7 - 10) * 60}
		if backup == failure-1 {
			want = [2]int{steps - 2, (steps - 1) * 7 * 60}
		}
		if got := [2]int{increase, integral}; got != want {
			t.Errorf("backup %d: increase and integral are %v, want %v", backup, got, want)
		}
	}
}

func TestChangedTagsKeepHeadersAndTimestamp(t *testing.T) {
	d := newDriver(t, "changes read=senml every=1h zone=Asia/Tokyo")
	d.Add(Reading{Seq: 3, Time: epoch + 5, Arrival: epoch, Subject: "s", Header: []byte("H"), Data: []byte(`[{"n":"a","v":1}]`), Control: true})
	d.finish() // an order to the server is in no summary
	want := []Result{{"s", []byte("H"), []byte(`{"tags":[{"name":"a","value":1,"time":"2026-01-01T00:00:00Z"}]}`), epoch + 5, 3}}
	if !reflect.DeepEqual(d.sent, want) {
		t.Errorf("got %+v", d.sent)
	}
}

func TestLimitsOfTags(t *testing.T) {
	d := newDriver(t, "changes read=senml every=1h stats=increase")
	for _, c := range []struct {
		data, reason, unmatched string
		keys, results           int
	}{
		{tagMessage("senml", 0, MaxTags+1, 1), manyTags, "no tag", 0, 0},
		{`[{"bn":"` + strings.Repeat("x", maxGroup) + `","n":"y","v":1}]`, badName, "no tag", 0, 0},
		{tagMessage("senml", 0, MaxTags, 1), "", "", 3 * MaxKeys, 1},
		{tagMessage("senml", MaxTags, 2*MaxTags, 1), "", "counters beyond", 3 * MaxKeys, MaxResults},
	} {
		d.counts.LastUnreadable.Reason = ""
		d.add(0, "s", c.data)
		unmatched := d.Unmatched()
		if d.counts.LastUnreadable.Reason != c.reason || d.Keys() != c.keys || d.Results() != c.results || !strings.Contains(unmatched, c.unmatched) || c.unmatched == "" && unmatched != "" {
			t.Errorf("%.80s: %+v, %d keys, %d results, lacks %s", c.data, d.Counts(), d.Keys(), d.Results(), unmatched)
		}
		d.commit()
	}
	d.restart()
}

func TestFurtherCountersAddNothing(t *testing.T) {
	d := newDriver(t, "every=1h stats=increase tokens=1")
	d.maxKeys = 1
	for i, subject := range []string{"s.1", "s.2", "s.1", "s.2"} {
		d.add(0, subject, fmt.Sprint(i))
	}
	d.finish()
	if got := string(d.sent[0].Data); !strings.Contains(got, `"count":4,"increase":2,"starts":1}`) || d.Unmatched() == "" {
		t.Errorf("got %s, and lacks %q", got, d.Unmatched())
	}
}

// Every reader counts a message once, leaves it unchanged, and gives valid results and state.
func FuzzReaders(f *testing.F) {
	for _, line := range slices.Concat(examples(f)...) {
		if words := strings.SplitN(line, " ", 4); line[0]-'0' <= 9 {
			f.Add(words[3])
			f.Add(words[3][:len(words[3])*3/4])
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, read := range []string{
			"json hold=2h", "json fields=v,a.b by=k time=t", "kepware hold=2h", "list:.,n,d.v,t time=tag", "opcua time=tag", "senml time=tag",
			"json fields=p[0],q[1].a", "list:a.b,n,v,t,q good=192 by=id", "opcua by=PublisherId", "senml by=u",
		} {
			d, data := newDriver(t, "changes deadband=1% every=1h stats=mean,last,increase read="+read), []byte(text)
			d.maxKeys = 2
			for seq := range uint64(2) {
				d.Add(Reading{Seq: seq + 1, Time: epoch, Arrival: epoch, Subject: "s", Data: data})
				d.commit()
				d.restart()
			}
			d.finish()
			if c := d.Counts(); c.Reduced() != 2 || c.Open != 0 || string(data) != text {
				t.Errorf("%s: %+v, and the payload is %q", read, c, data)
			}
			if repaired := Repair(data); d.Rule().Read.HasTags() && isBroken(repaired) != (d.Counts().LastUnreadable.Reason == brokenJSON) {
				t.Errorf("%s: %q counts as %+v", read, repaired, d.Counts())
			}
			for _, m := range d.sent {
				if !json.Valid(m.Data) && string(m.Data) != text {
					t.Errorf("%s: no JSON: %s", read, m.Data)
				}
			}
		}
	})
}
