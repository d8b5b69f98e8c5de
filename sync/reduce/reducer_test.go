package reduce

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/rule"
)

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()

func parse(t testing.TB, text string) *rule.Rule {
	t.Helper()
	r, err := rule.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// driver stores batches in memory.
type driver struct {
	*Reducer
	t       testing.TB
	stored  []byte
	state   map[string][]byte
	extras  map[string][]byte
	doubted Doubts
	sent    []Result
	through uint64
}

func newDriver(t testing.TB, text string) *driver {
	return &driver{Reducer: New(parse(t, text)), t: t, state: map[string][]byte{}}
}

func (d *driver) add(at time.Duration, subject, data string) {
	d.Add(Reading{Seq: d.Counts().Reduced() + 1, Time: epoch + int64(at), Arrival: epoch + int64(at), Subject: subject, Data: []byte(data)})
}

func (d *driver) commit() {
	room := d.Size()
	b := d.Take()
	for _, c := range b.Changes {
		room -= len(c.Key) + len(c.Value) + changeFraming
		d.state[c.Key] = bytes.Clone(c.Value)
		if len(c.Value) == 0 {
			delete(d.state, c.Key)
		}
	}
	if d.extras == nil {
		d.extras = map[string][]byte{}
	}
	for _, c := range b.Extras {
		room -= len(c.Key) + len(c.Value) + changeFraming
		d.extras[c.Key] = c.Value
		if len(c.Value) == 0 {
			delete(d.extras, c.Key)
		}
	}
	d.doubted.Add(b.Doubts)
	d.Share(func(key string) []byte { return d.state[key] })
	for _, m := range b.Results {
		room -= len(m.Subject) + len(m.Header) + len(m.Data) + resultFraming
	}
	if room < len(b.Head) {
		d.t.Fatalf("Size is %d bytes too small", len(b.Head)-room)
	}
	d.stored, d.sent, d.through = b.Head, append(d.sent, b.Results...), d.Counts().Reduced()
}

func (d *driver) restart() {
	r, err := Load(d.stored, maps.All(d.state))
	if err != nil {
		d.t.Fatal(err)
	}
	r.LoadExtras(maps.All(d.extras), func(key string) []byte { return d.state[key] })
	r.maxKeys = d.maxKeys
	r.SetSelection(d.births.selection)
	d.Reducer = r
}

func (d *driver) finish() {
	for d.CloseDue(d.lastArrival + int64(30*rule.Day)) {
	}
	d.commit()
}

// A script's lines are "ARRIVAL SUBJECT PAYLOAD", "rule RULE", or "> SUBJECT RESULT" in the
// order of sending. Results omit the date 2026-01-01, and the seconds.
var scripts = []struct {
	name, rule, script string
	counts             Counts
}{
	{"a drift is measured from the last reading sent", "changes deadband=0.5 heartbeat=1h", `
		0s t 1
		> t 1
		1s t 1.3
		2s t 1.5
		3s t 1.6
		> t 1.6
		4s t ERR
		> t ERR
		1h3s t ERR
		1h4s t ERR
		> t ERR`, Counts{Sent: 4, Unchanged: 3}},
	{"a missing field is no steady value", "changes fields=a.v", `
		0s t {"a":{"v":1},"n":1}
		> t {"a":{"v":1},"n":1}
		1s t {"a":{"v":1.0},"n":2}
		2s t {"n":3}
		> t {"n":3}
		3s t {"n":4}
		4s t offline
		> t offline`, Counts{Sent: 3, Unchanged: 1, Unreadable: 1}},
	{"text is no number without a deadband", "changes fields=v", `
		0s t {"v":"1.1"}
		> t {"v":"1.1"}
		1s t {"v":"1.10"}
		> t {"v":"1.10"}
		2s t {"v":"1.10"}`, Counts{Sent: 2, Unchanged: 1}},
	{"a code is no number", "changes deadband=2 fields=v", `
		0s t {"v":"0000"}
		> t {"v":"0000"}
		1s t {"v":"1.5E+00"}
		2s t {"v":"0E01"}
		> t {"v":"0E01"}
		3s t {"v":"0E17"}
		> t {"v":"0E17"}`, Counts{Sent: 3, Unchanged: 1}},
	{"the subject sent longest ago is forgotten", "changes", `
		0s a 1
		> a 1
		0s b 1
		> b 1
		0s a 2
		> a 2
		0s c 1
		> c 1
		0s a 2
		0s b 1
		> b 1`, Counts{Sent: 5, Unchanged: 1, Untracked: 2}},
	{
		"sums are exact", "every=1h stats=min,max,mean,sum", `
		0s t 0.1
		1s t "2e-1"
		2s t NaN
		59m59s t -0.2
		> t {"start":"00:00","end":"01:00","seq":1,"count":3,"fields":{"value":{"count":3,"min":-0.2,"max":0.2,"mean":0.03333333333333333,"sum":0.1}}}`,
		Counts{Summarised: 3, Unreadable: 1},
	},
	{
		"late readings open their window again", "every=1h fields=v time=t stats=first,last", `
		30m t {"v":1,"t":"2026-01-01 00:30:00"}
		60m59s t {"v":2,"t":"2026-01-01T01:10:00+01:00"}
		> t {"start":"00:00","end":"01:00","seq":1,"count":2,"fields":{"v":{"count":2,"first":2,"first_at":"00:10","last":1,"last_at":"00:30"}}}
		61m t {"v":3,"t":1767225600}
		2h t {"v":4,"t":1767225600000}
		> t {"start":"00:00","end":"01:00","seq":3,"count":2,"late":2,"fields":{"v":{"count":2,"first":3,"first_at":"00:00","last":4,"last_at":"00:00"}}}`,
		Counts{Summarised: 4, Late: 2},
	},
	{
		"a window waits for a slow clock", "every=1h fields=v time=t stats=sum", `
		5m t {"v":1,"t":"2026-01-01 00:00:00"}
		64m t {"v":2,"t":"2026-01-01 00:59:00"}
		> t {"start":"00:00","end":"01:00","seq":1,"count":2,"late":1,"fields":{"v":{"count":2,"sum":3}}}`,
		Counts{Summarised: 2, Late: 1},
	},
	{
		"groups, and one too many", "every=1h fields=v,w by=k tokens=3,1 stats=sum", `
		0s a.1.x {"v":1,"k":7}
		0s a.2.x {"v":2,"w":5,"k":"7"}
		0s a.1.x {"w":3}
		0s a.1.x {"v":4,"k":"\u00e4\"\n"}
		> x.a {"start":"00:00","end":"01:00","seq":1,"key":"7","count":2,"partial":true,"fields":{"v":{"count":2,"sum":3},"w":{"count":1,"sum":5}}}
		> x.a {"start":"00:00","end":"01:00","seq":3,"key":null,"count":1,"fields":{"w":{"count":1,"sum":3}}}
		> x.a {"start":"00:00","end":"01:00","seq":4,"key":"ä\"\n","count":1,"fields":{"v":{"count":1,"sum":4}}}`,
		Counts{Summarised: 4, Partial: 1},
	},
	{"the clock goes back, and the rule is edited", "every=1h stats=sum", `
		9h t 1
		0s t 2
		> t {"start":"09:00","end":"10:00","seq":1,"count":1,"partial":true,"fields":{"value":{"count":1,"sum":1}}}
		rule changes
		> t {"start":"00:00","end":"01:00","seq":2,"count":1,"partial":true,"fields":{"value":{"count":1,"sum":2}}}
		1s t 3
		> t 3`, Counts{Summarised: 2, Partial: 2, Sent: 1}},
}

func TestScripts(t *testing.T) {
	short := strings.NewReplacer("2026-01-01T", "", ":00Z", "")
	for _, s := range scripts {
		t.Run(s.name, func(t *testing.T) {
			d := newDriver(t, s.rule)
			d.maxKeys = 2
			var got, want string
			for line := range strings.Lines(strings.TrimSpace(s.script)) {
				switch first, rest, _ := strings.Cut(strings.TrimSpace(line), " "); first {
				case ">":
					want += rest + "\n"
				case "rule":
					d.SetRule(parse(t, rest))
				default:
					at, _ := time.ParseDuration(first)
					subject, data, _ := strings.Cut(rest, " ")
					d.add(at, subject, data)
				}
				d.commit()
				d.restart()
			}
			d.finish()
			for _, m := range d.sent {
				got += m.Subject + " " + short.Replace(string(m.Data)) + "\n"
			}
			_, counts, _ := ReadHead(d.stored)
			counts.LastUnreadable = Unreadable{}
			if got != want || counts != s.counts {
				t.Errorf("got\n%s%+v\nwant\n%s%+v", got, counts, want, s.counts)
			}
		})
	}
}

func TestUnreadableReadingsHaveAReason(t *testing.T) {
	for _, c := range []struct{ subject, data, reason string }{
		{"", "\ufeff {\"v\":1,\"t\":1e9}\r\n\x00", ""},
		{"", `{"v":1,"t":1e9`, notObject},
		{"", strings.Repeat(`{"v":`, maxDepth+1) + "1" + strings.Repeat("}", maxDepth+1), notObject},
		{"", `{"V":1,"t":1e9}`, noFields},
		{"", `{"v":true,"t":1e9}`, noNumber},
		{"", `{"v":1}`, noTime},
		{"", `{"v":1,"t":"01/02/2024"}`, badTime},
		{"", `{"v":1,"t":1e9,"k":[]}`, badKey},
		{"a", `{"v":1,"t":1e9}`, fewTokens},
		{"", `{"v":1,"t":1e9,"k":"` + strings.Repeat("x", 255) + `"}`, ""},
		{"", `{"v":1,"t":1e9,"k":"` + strings.Repeat("x", 256) + `"}`, longGroup},
	} {
		d := newDriver(t, "every=1h fields=v time=t by=k tokens=2")
		d.add(0, cmp.Or(c.subject, "a.b"), c.data)
		if got := d.Counts().LastUnreadable.Reason; got != c.reason {
			t.Errorf("%s: %q, want %q", c.data, got, c.reason)
		}
	}
}

func TestOneSubjectTooManyCostsFewSummaries(t *testing.T) {
	d := newDriver(t, "every=1d")
	d.maxKeys = 1000
	for i := range 5 * 1001 {
		d.add(0, fmt.Sprint("s", i%1001), "1")
	}
	if n := d.Counts().Partial; n > 15 {
		t.Errorf("five rounds give %d partial summaries", n)
	}
}

func TestKeyText(t *testing.T) {
	for value, want := range map[string]string{
		`"UK\u0000\u0000"`: "UK", `"a\u0000b"`: "a␀b", "\"M\xfcller ä\"": "Müller ä", `7.0`: "7", `1e30`: "1e30", `"007"`: "007",
	} {
		if got := string(keyText(Repair([]byte(value)))); got != want {
			t.Errorf("%q gives %q, want %q", value, got, want)
		}
	}
}

func TestEachByteOfARegisterCounts(t *testing.T) {
	for _, text := range []string{"changes", "changes fields=v"} {
		d := newDriver(t, text)
		for v := range 1 << 14 {
			d.add(0, "big", string([]byte{byte(v >> 8), byte(v)}))
			d.add(0, "little", string([]byte{byte(v), byte(v >> 8)}))
		}
		if c := d.Counts(); c.Sent != c.Reduced() {
			t.Errorf("%s: %+v", text, c)
		}
	}
}

func TestUnmatchedFields(t *testing.T) {
	for _, c := range []struct{ rule, readings, want string }{
		{"changes fields=a,b", ``, ``},
		{"changes fields=a,b", `{"a":1,"B":1}`, `"b"`},
		{"changes fields=a,b", `{"a":1} {"b":null}`, ``},
		{"changes fields=a", `[{"a":1}]`, `"a"`},
		{"changes fields=a", `{"A":1}`, `"a"`},
		{"changes", `1`, ``},
		{"changes fields=a,b", `{"a":1,"b":0} {"a":1,"b":0,"text":0} {"a":1,"text":0} {"a":1,"text":0}`, ``},
		{"changes fields=a,b", `{"a":1,"b":0,"text":0} {"a":1} {"a":1}`, ``},
		{"changes fields=a,b", `{"a":1,"t":1} {"b":1,"t":2} {"b":1,"t":3}`, ``},
		{"changes fields=a,b", `{"b":1} {"a":1,"t":1} {"a":1,"t":2} {"b":1} {"a":1,"t":3} {"a":1,"t":4}`, ``},
		{"every=1h fields=a,b", `{"a":1,"b":1} {"a":1,"b":"12,50"} {"a":null,"b":1}`, `"b"`},
		{"every=1h fields=a,b by=k", `{"a":1,"b":"12,50"}`, `"k", "b"`},
		{"every=1h fields=a,b by=k time=t", `{"a":1,"t":1e9} {"b":1,"k":null,"t":1e9}`, ``},
	} {
		d := newDriver(t, "changes fields=x,y") // what an earlier rule has found does not count
		d.add(0, "s", `{"x":1,"y":1}`)
		d.SetRule(parse(t, c.rule))
		for data := range strings.FieldsSeq(c.readings) {
			d.add(0, "s", data)
			d.commit()
			d.restart()
		}
		if got := d.Unmatched(); got != c.want {
			t.Errorf("%s on %s: %s, want %s", c.rule, c.readings, got, c.want)
		}
	}
}

func TestSpoiltFieldIsNamedForADay(t *testing.T) {
	d := newDriver(t, "every=1h fields=a,b")
	d.add(0, "s", `{"a":1,"b":"ERR"}`)
	d.add(rule.Day, "s", `{"a":1,"b":1}`)
	if got := d.Unmatched(); got != "" {
		t.Errorf("got %s", got)
	}
}

func TestHeadersOfSummaries(t *testing.T) {
	header := func(stream byte, restored bool, seqs ...uint64) string {
		d := newDriver(t, "every=1h")
		if restored {
			d.MarkRestored(epoch)
		}
		for _, seq := range seqs {
			d.commit()
			d.restart()
			d.Add(Reading{Stream: [16]byte{stream}, Seq: seq, Time: epoch, Arrival: epoch, Subject: "s", Data: []byte("1")})
		}
		d.finish()
		return string(d.sent[0].Header)
	}
	first := header(1, false, 1)
	if fuller := header(1, false, 1, 2); fuller != first || !IsSummary([]byte(first)) {
		t.Errorf("one window has the headers %q and %q", first, fuller)
	}
	for name, other := range map[string]string{"stream": header(2, false, 1), "restore": header(1, true, 1), "reading": header(1, false, 2)} {
		if other == first {
			t.Errorf("another %s gives the same ID", name)
		}
	}
	if got := header(1, false, 1, 301, 601); got != strings.TrimSuffix(first, "\r\n")+"Summary-Last: 601\r\n\r\n" {
		t.Errorf("scattered readings give %q", got)
	}
}

func TestArrivalWhileTimestampsStandStill(t *testing.T) {
	d := newDriver(t, "every=1h")
	const s = int64(time.Second)
	d.Add(Reading{Time: 900 * s, Arrival: d.Arrival(900*s, 100*s, true)})
	d.commit()
	d.restart()
	got := [...]int64{
		d.Arrival(900*s, 200*s, false), d.Arrival(900*s, 200*s, true), d.Arrival(950*s, 200*s, false), d.Arrival(950*s, 999*s, true),
		d.Arrival(900*s+5, 200*s, false), d.Arrival(900*s+5, 999*s, true),
	}
	if want := [...]int64{100 * s, 200 * s, 950 * s, 950 * s, 100 * s, 900*s + 5}; got != want {
		t.Errorf("%v, want %v", got, want)
	}
}

var randomRules = []string{
	"changes deadband=20 heartbeat=10m fields=v,k",
	"every=5m fields=v",
	"every=10m fields=v,k time=t by=k tokens=1 stats=min,max,mean,sum,first,last",
	"every=1d fields=v time=t stats=sum zone=Asia/Kolkata",
	"changes deadband=50%,k:0 heartbeat=10m fields=v,k by=k",
	"shifts=00:30,02:00 fields=v,k time=t tokens=1 stats=increase",
	"every=1m fields=v hold=5m",
	"every=1m read=kepware time=tag wait=2s stats=last,increase",
	"changes read=kepware deadband=20 every=5m hold=7m stats=increase",
}

func TestCrashesAndTimersChangeNoByte(t *testing.T) {
	for seed := range uint64(4 * len(randomRules)) {
		rng, text := rand.New(rand.NewPCG(seed, 0)), randomRules[int(seed)%len(randomRules)]
		calm, rough := newDriver(t, text), newDriver(t, text)
		calm.maxKeys, rough.maxKeys = 1+int(seed/3), 1+int(seed/3)
		readings := randomReadings(rng, 500)
		for _, m := range readings {
			calm.Add(m)
		}
		rough.commit()
		for next := uint64(0); next < uint64(len(readings)); {
			switch rng.IntN(8) {
			case 0:
				rough.restart()
				next = rough.through
			case 1:
				rough.commit()
			case 2:
				rough.CloseDue(readings[next].Arrival - int64(TickLag))
			default:
				rough.Add(readings[next])
				next++
			}
		}
		calm.finish()
		rough.finish()
		if c := calm.Counts(); c != rough.Counts() || calm.doubted != rough.doubted || c.Reduced() != 500 || c.Open != 0 || !reflect.DeepEqual(calm.sent, rough.sent) {
			t.Errorf("seed %d: the results differ: %+v and %+v", seed, c, rough.Counts())
		}
	}
}

func FuzzLoad(f *testing.F) {
	for _, text := range randomRules {
		d := newDriver(f, text)
		d.add(0, "a", `{"v":1,"k":"x","t":1e9,"values":[{"id":"x","v":1}]}`)
		b := d.Take()
		if _, err := Load(b.Head, maps.All(d.state)); !errors.Is(err, ErrDamaged) {
			f.Errorf("a missing entry gives %v", err)
		}
		d.entries = 1
		for _, c := range b.Changes {
			f.Add(d.encode(), c.Key, c.Value)
			f.Add(d.encode(), c.Key, c.Value[1:])
			d.counts.Open = 0 // the window comes first
		}
	}
	f.Fuzz(func(t *testing.T, head []byte, key string, value []byte) {
		d := &driver{t: t, state: map[string][]byte{key: value}}
		var err error
		d.Reducer, err = Load(head, maps.All(d.state))
		if errors.Is(err, ErrDamaged) || errors.Is(err, rule.ErrTooNew) {
			return
		}
		d.add(0, "a", `{"v":2,"k":"x","t":1e9}`)
		d.SetRule(d.Rule())
		if d.Rule().Hold > 0 || d.Rule().Stats&rule.Increase != 0 { // its values and bases outlast that
			d.SetRule(parse(t, "every=1m"))
		}
		d.commit()
		for _, m := range d.sent {
			if !json.Valid(m.Data) {
				t.Errorf("no JSON: %s", m.Data)
			}
		}
		if len(d.state) > 0 || d.Counts().Open > 0 {
			t.Errorf("%d keys and %d readings remain", len(d.state), d.Counts().Open)
		}
	})
}

// The picker must find what encoding/json finds.
func FuzzPayload(f *testing.F) {
	f.Add(`{ "x" : ["}",{"v":9}] , "\u0076" : -1.5e2 ,"a":{"b":"2","c":"\\"},"k":"\ud800\u0001","t":"2026-01-01T00:00Z" }`)
	f.Add(`{"a":{"b":1},"a":{},"":0,"v":1,"v":2,"k":false,"t":1.5e9}`)
	f.Add(`{}`)
	for value := range strings.FieldsSeq(`01 - -0 1. .5 1e 1E+2 1e+-2 +1 NaN nul truex null [] [1,] [,] [1} {"a"} {1:1} 1, 1} "\x" "\u12g4" "\u12" "\/" "\" "ä"`) {
		f.Add(`{"v":` + value + `}`)
	}
	f.Fuzz(func(t *testing.T, data string) {
		d := newDriver(t, "every=1h fields=v,a.b time=t by=k")
		d.add(0, "s", data)
		d.finish()
		if uint64(len(d.sent))+d.Counts().Unreadable != 1 || len(d.sent) == 1 && !json.Valid(d.sent[0].Data) {
			t.Fatalf("%+v, %+v", d.sent, d.Counts())
		}
		payload := Repair([]byte(data))
		found, ok := d.picker.pick(payload)
		if want := json.Valid(payload) && payload[0] == '{'; ok != want && len(payload) < 2*maxDepth {
			t.Fatalf("taken as an object: %v", ok)
		}
		if !ok {
			return
		}
		for _, target := range d.picker {
			want := payload
			for _, name := range target.path {
				var object map[string]json.RawMessage
				_ = json.Unmarshal(want, &object) // other values have no members
				want = object[name]
			}
			if got := found[target.slot]; string(got) != string(want) {
				t.Errorf("%v is %q, want %q", target.path, got, want)
			}
		}
	})
}
