package reduce

import (
	"cmp"
	"strconv"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/sources"
)

// A payload may follow a count, as in 5×{"a":1}.
func TestSourcesOfEachKindOfRule(t *testing.T) {
	const tags = "every=1h read=list:.,n,v"
	for _, c := range []struct{ rule, payloads, want string }{
		{"changes fields=a,b", `5×{"a":1,"b":0} 5×{"a":1,"B":1}`, `s: lacks "b"`},
		{"changes fields=a,b", `5×{"a":1,"b":0} 4×{"a":1,"B":1}`, `s: well`},
		{"changes fields=a,b", `4×{"a":1,"b":0} 9×{"a":1,"B":1}`, `s: well`},
		{"changes fields=a,b", `5×{"a":1,"b":0} ERR {"a":1,"b":null} 5×{"a":1}`, `s: lacks "b"`},
		{"changes fields=a,b.c", `5×{"a":1,"b":{"c":0}} 5×{"a":1,"b":{"C":1}}`, `s: lacks "b.c"`},
		{"changes fields=a,b.c", `5×{"a":1,"b":{"c":0}} 5×{"a":1,"B":{"c":1}}`, `s: lacks "b.c"`},
		{"changes read=json fields=a", `5×{"a":1} 5×{"a":"text"}`, `s: well`},
		{"changes", `5×null`, `s: learning`},
		{"changes every=1h", `5×1 5×1kWh`, `s: lacks "value"`},
		{"every=1h", `5×1 5×12,5`, `s: lacks "value"`},
		{"every=1h fields=a", `5×{"a":1} 5×unavailable`, `s: well`},
		{"every=1h fields=a by=k", `5×{"a":1,"k":7} 5×{"A":1,"k":7} 3×{"a":1,"k":"x"}`, `s 7: lacks "a"|s x: well`},
		{"every=1h read=json fields=a", `5×{"a":1} 5×{"a":{"v":1}} {"a":null}`, `s: lacks "a"`},
		{"every=1h read=json fields=a", `5×{"a":1} 5×{"a":"x"} {"a":2}`, `s: well`},
		{"every=1h read=json fields=a", `5×{"a":1} 5×{"a":null} 5×{"a":""} 5×{"a":"unavailable"} 5×{"a":"unknown"} 5×{"a":nan}`, `s: well`},
		{"every=1h read=json fields=a", `{} 5×{"a":1} 9×{}`, `s: omits "a"`},
		{"every=1h read=json fields=a", `{} 5×{"a":1} 3×{"a":"x"} {} 2×{"a":"x"}`, `s: lacks "a"`},
		{tags, `5×[{"n":"x","v":1}] 5×[{"n":"x","v":"1kWh"}]`, `s x: lacks "value"`},
		{tags, `[{"n":"x.job","v":"A"}] 5×[{"n":"x.t","v":1}] 5×[{"n":"x.job","v":"B"}]`, `s x: omits "value"`},
		{tags, `9×[{"n":"x.t","v":1},{"n":"y/t","v":1},{"n":"x.job","v":"A"}]`, `s x: well|s y: well`},
		{tags, `2×[{"n":"x.a","v":1},{"n":"y","v":1},{"n":"x.b","v":1}]`, `s x: learning|s y: learning`},
		{tags + " by=m", `3×[{"n":"x.t","v":1,"m":"press/1"}]`, `s press/1 x: well`},
		{"changes read=kepware", `5×{"values":[{"id":"x","v":1}]} 5×{"values":[]}`, `s: well`},
		{"changes read=kepware", `5×{"values":[{"id":"x","v":1}]} 5×{"tags":[{"id":"x","v":1}]}`, `s: lacks "value"`},
		{"changes read=opcua", `5×{"Payload":{"x":1}} 5×{"MessageType":"ua-keepalive"}`, `s: well`},
	} {
		d, each := newDriver(t, c.rule), plan.Each{}
		if strings.HasPrefix(c.rule, tags) {
			each.Parts = 1
		}
		table := sources.New(each, d.Rule())
		d.Watch(table.Add)
		for word := range strings.FieldsSeq(c.payloads) {
			count, payload, _ := strings.Cut(word, "×")
			n, _ := strconv.Atoi(count)
			for range max(n, 1) {
				d.add(0, "s", cmp.Or(payload, word))
			}
		}
		var got []string
		rows := table.Rows("")
		sources.Sort(rows)
		for _, r := range rows {
			got = append(got, r.Source+": "+r.State)
		}
		if got := strings.Join(got, "|"); got != c.want {
			t.Errorf("%s on %s: %s, want %s", c.rule, c.payloads, got, c.want)
		}
	}
}

func TestSparkplugMessagesShareASource(t *testing.T) {
	d := newDriver(t, "changes read=sparkplug")
	table := sources.New(plan.Each{}, d.Rule())
	d.Watch(table.Add)
	for i, m := range [][2]string{
		{"NBIRTH.n", spSession(1)},
		{"DBIRTH.n.d", spBorn("a", 1, 1)},
		{"DDATA.n.d", spData(1, 2)},
		{"DDATA.n.d", spData(1, 2)},
		{"DCMD.n.d", spData(1, 3)},
		{"NDEATH.n", spSession(1)},
	} {
		d.add(time.Duration(i)*time.Minute, spGroup+m[0], m[1])
	}
	rows := table.Rows("")
	if len(rows) != 1 || rows[0].Source != spGroup+"TAGS.n.d" || rows[0].State != "well" || rows[0].LastMessage.Sub(rows[0].LastUsable) != 2*time.Minute {
		t.Errorf("got %+v", rows)
	}
}

func TestBirthsAloneMakeNoSourceExpected(t *testing.T) {
	d := newDriver(t, "changes read=sparkplug")
	table := sources.New(plan.Each{}, d.Rule())
	d.Watch(table.Add)
	for range 6 {
		d.add(0, spGroup+"NBIRTH.n", spBorn("version", 1, 1))
		d.add(0, spGroup+"DBIRTH.n.d", spBorn("a", 2, 1))
		d.add(0, spGroup+"DDATA.n.d", spData(2, 2))
	}
	rows := table.Rows("")
	if sources.Sort(rows); len(rows) != 2 || rows[0].State != "learning" || rows[1].State != "well" {
		t.Errorf("got %+v", rows)
	}
}
