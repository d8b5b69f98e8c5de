package reduce

import (
	"encoding/json"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/sparkplug"
)

func pbNumber(field protowire.Number, n int64) string {
	return string(protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.VarintType), uint64(n)))
}

func pbBytes(field protowire.Number, parts ...string) string {
	return string(protowire.AppendString(protowire.AppendTag(nil, field, protowire.BytesType), strings.Join(parts, "")))
}

// spData returns a metric with only an alias, a value and the given fields.
func spData(alias, value int64, more ...string) string {
	return pbBytes(2, pbNumber(2, alias), pbNumber(10, value), strings.Join(more, ""))
}

// spBorn returns a birth's metric of the type Int16.
func spBorn(name string, alias, value int64, more ...string) string {
	return spData(alias, value, pbBytes(1, name), pbNumber(4, 2), strings.Join(more, ""))
}

func spTemplate(name string, content ...string) string {
	return pbBytes(2, pbBytes(1, name), pbNumber(4, 19), pbBytes(18, content...))
}

func spNested(depth int) string {
	metric := spBorn("a", 1, 1)
	for range depth {
		metric = spTemplate("t", metric)
	}
	return metric
}

func spSession(n int64) string { return spBorn("bdSeq", 99, n) }

func spAt(minute int64) string { return pbNumber(3, epoch/1e6+minute*60_000) }

// spSent returns a payload's timestamp.
func spSent(minute int64) string { return pbNumber(1, epoch/1e6+minute*60_000) }

func spSeq(n int64) string { return pbNumber(3, n) }

func spQuality(code int64) string {
	return pbBytes(9, pbBytes(1, "Quality"), pbBytes(2, pbNumber(3, code)))
}

func spText(alias int64, text string, more ...string) string {
	return pbBytes(2, pbNumber(2, alias), pbBytes(15, text), strings.Join(more, ""))
}

var spHistorical, spTransient, spNull = pbNumber(5, 1), pbNumber(6, 1), pbNumber(7, 1)

const spGroup = "spBv1//0.g."

// spStep is a message, or with the topic "rule" an edit. Step n happens in minute n. want has each change as its
// source and its tags, with the minute of any other time. A prime
// adds a microsecond. It then has the reason if the message is unreadable.
type spStep struct{ topic, data, want string }

var undefined = sparkplug.ErrUndefined.Error()

var spScripts = []struct {
	name, rule   string
	certificates []Certificate
	steps        []spStep
	summary      string // part of the last result
}{
	{name: "births, data and deaths", rule: "changes", steps: []spStep{
		{"NCMD.n", spBorn("a", 1, 1), ""},
		{"NBIRTH.n2", spSession(1), ""},
		{"DBIRTH.n2.d", spBorn("a", 2, 1), "n2.d a=1;"},
		{"NBIRTH.n", spSession(4) + spBorn("Node Control/Rate", 7, 1) + spBorn("a", 1, 1) + spBorn("t", 8, 1, spTransient), "n a=1;"},
		{"DBIRTH.n.d", spBorn("b", 2, 3) + spBorn("Device Control/Rate", 3, 1), "n.d b=3;"},
		{"NDATA.n", spData(7, 2) + spData(8, 2) + spData(1, 1), ""},
		{"NCMD.n", "", ""},
		{"DBIRTH.n.d", "", ""},
		{"DDATA.n.d", spData(2, 4294967278), "n.d b=-18;"},
		{"DDEATH.n.d", spSent(0), "n.d b=null@8';"},
		{"DDATA.n.d", spData(2, 5) + spData(1, 5), "n.d b=5;" + undefined},
		{"NDEATH.n", spSession(4), "n a=null;n.d b=null;"},
	}},
	{name: "a birth replaces definitions", rule: "changes", steps: []spStep{
		{"DBIRTH.n.d", spBorn("a", 1, 1), "n.d a=1;"},
		{"DBIRTH.n.d", spBorn("b", 1, 1) + spBorn("c", 2, 1) + spBorn("d", 2, 1), "n.d a=null;n.d b=1' c=1' d=1';"},
		{"DDATA.n.d", spData(1, 2) + spData(2, 2), "n.d b=2;" + undefined},
		{"NBIRTH.n", spBorn("a", 1, 1), "n.d b=null c=null d=null;n a=1;"},
		{"DDATA.n.d", spData(1, 3) + spBorn("e", 5, 1), "n.d e=1;" + undefined},
		{"NBIRTH.n", spBorn("b", 1, 1) + "\x12\x05", "n a=null;" + sparkplug.ErrMalformed.Error()},
		{"NDATA.n", spData(1, 3), undefined},
		{"NBIRTH.n", pbBytes(4, "SPBV1.0_COMPRESSED"), sparkplug.ErrCompressed.Error()},
	}},
	{name: "edits", rule: "changes", steps: []spStep{
		{"NBIRTH.n", spBorn("a", 1, 1), "n a=1;"},
		{"rule", "changes read=sparkplug deadband=1", ""},
		{"NDEATH.n", "", "n a=null;"},
		{"NDATA.n", spData(1, 2), "n a=2;" + afterDeath},
		{"rule", "changes", ""},
		{"rule", "changes read=sparkplug", ""},
		{"NDATA.n", spData(1, 3), undefined},
	}},
	{name: "templates", rule: "changes", steps: []spStep{
		{"NBIRTH.n", spTemplate("Drive", spBorn("x", 1, 0), pbNumber(5, 1)) + spBorn("fa", 1, 1) + spTemplate("f", spBorn("x", 1, 2), spBorn("y", 2, 3)), "n fa=1 f/x=2 f/y=3;"},
		{"NDATA.n", spData(1, 4) + spTemplate("f", spData(1, 5)) + spData(2, 6), "n fa=4 f/x=5 f/y=6;"},
		{"NDATA.n", pbBytes(2, pbBytes(1, "f"), spNull), "n f/x=null f/y=null;"},
		{"NBIRTH.n", spNested(8), "n fa=null;n t/t/t/t/t/t/t/t/a=1';"},
		{"NBIRTH.n", spNested(9) + spBorn("b", 2, 1), "n t/t/t/t/t/t/t/t/a=null;n b=1';" + sparkplug.ErrTooDeep.Error()},
	}},
	{name: "history and deaths with hold", rule: "changes every=1h hold=1h stats=increase", summary: `{"count":3,"increase":4,"starts":1,"seconds":180,"integral":180}`, steps: []spStep{
		{"NBIRTH.n", spBorn("a", 1, 1, pbNumber(3, 5000)), "n a=1;"},
		{"NDATA.n", spData(1, 9, spHistorical, spAt(-5)) + spData(1, 1, spHistorical, spAt(-6)), "n a=1@-6 a=9@-5;"},
		{"NDATA.n", spData(1, 1), ""},
		{"NDEATH.n", "", "n a=null;"},
		{"NBIRTH.n", spBorn("a", 1, 5) + spData(1, 0, spNull), "n a=5 a=null';"},
	}},
	{name: "history with time=tag", rule: "every=1h time=tag stats=sum", summary: `{"count":2,"sum":10}`, steps: []spStep{
		{"NBIRTH.n", spBorn("a", 1, 1, spAt(0)), ""},
		{"NDATA.n", spData(1, 9, spHistorical, spAt(0)), ""},
	}},
	{name: "qualities", rule: "changes", steps: []spStep{
		{"NBIRTH.n", spBorn("a", 1, 1, spQuality(200)) + spBorn("b", 2, 1, spQuality(0)) + spBorn("c", 3, 1, spQuality(500)), "n a=1 b=null c=null;"},
		{"rule", "changes read=sparkplug good=0,-2147483132", ""},
		{"NDATA.n", spData(1, 2, spQuality(192)) + spData(2, 2, spQuality(0)) + spData(3, 2, spQuality(2147484164)), "n a=null b=2 c=2;"},
	}},
	{name: "a slow clock", rule: "changes", steps: []spStep{
		{"DBIRTH.n.d", spSent(-30) + spBorn("a", 1, 1), "n.d a=1@-30;"},
		{"NDEATH.n", spSent(-40), "n.d a=null@-29;"},
		{"DBIRTH.n.d", spSent(-28) + spBorn("a", 1, 1, spAt(-30)), "n.d a=1@-28;"},
		{"DDEATH.n.d", spSent(-27), "n.d a=null@-27;"},
		{"DBIRTH.n.d", spSent(-600) + spBorn("a", 1, 2), "n.d a=2;"},
		{"DDATA.n.d", spSent(-599) + spData(1, 3), "n.d a=3;"},
		{"DDATA.n.d", spSent(-700) + spData(1, 4), "n.d a=4;" + clockBack},
	}},
	{name: "deaths with another bdSeq", rule: "changes", steps: []spStep{
		{"NBIRTH.n", spSession(3) + spBorn("a", 1, 1), "n a=1;"},
		{"NBIRTH.n", spSession(4) + spBorn("a", 1, 1), "n a=1;"},
		{"NDEATH.n", spSession(3), ""}, // it was owed
		{"NDEATH.n", spSession(3), ""},
		{"NCMD.n", "", "n a=null;"},
	}},
	{name: "seq", rule: "changes", steps: []spStep{
		{"NBIRTH.n", spSeq(254), ""},
		{"DBIRTH.n.d", spSeq(255), ""},
		{"NCMD.n", spSeq(9), ""},
		{"DDEATH.n.d", spSeq(0), ""},
		{"NDATA.n", spSeq(0), ""},
		{"NDATA.n", spSeq(2), seqHole},
		{"NDATA.n", spSeq(3), ""},
		{"NBIRTH.n", spSeq(0), ""},
		{"DBIRTH.n.d", spSeq(2), seqHole},
		{"NBIRTH.partly", spSeq(0), ""},
		{"NDATA.partly", spSeq(5), ""},
	}},
	{name: "a slow controller fails the check once for each offset", rule: "changes", steps: []spStep{
		{"NBIRTH.n", spSent(0) + spBorn("a", 1, 1, spAt(0)) + spBorn("b", 2, 1, spAt(0)), "n a=1 b=1;"},
		{"NDATA.n", spSent(1) + spData(1, 0, spAt(-9)), "n a=0;" + timeContradicts},
		{"NDATA.n", spSent(2) + spData(2, 0, spAt(-8)), "n b=0;"},
		{"NBIRTH.n", spSent(3) + spBorn("a", 1, 0, spAt(3)), "n b=null;n a=0;"},
		{"NDATA.n", spSent(4) + spData(1, 1, spAt(-6)), "n a=1;"},
		{"NDATA.n", spSent(5) + spData(1, 0, spAt(-55)), "n a=0;" + timeContradicts},
	}},
	{name: "one tag shows a new offset for all", rule: "changes", steps: []spStep{
		{"NBIRTH.n", spSent(0) + spBorn("a", 1, 1, spAt(-90)) + spBorn("b", 2, 1, spAt(-90)), "n a=1@-90 b=1@-90;"},
		{"NDATA.n", spSent(1) + spData(1, 2, spAt(1)) + spData(2, 2, spAt(1)), "n a=2 b=2;"},
		{"NDATA.n", spSent(2) + spData(1, 3, spAt(-98)), "n a=3;" + timeContradicts},
		{"NDATA.n", spSent(3) + spData(2, 3, spAt(-97)), "n b=3;"},
	}},
	{name: "two controllers behind one node", rule: "changes", steps: []spStep{
		{"NBIRTH.n", spSent(0) + spBorn("a", 1, 1, spAt(-20)) + spBorn("b", 2, 1, spAt(0)), "n a=1@-20 b=1;"},
		{"NDATA.n", spSent(1) + spData(1, 0, spAt(-9)) + spData(2, 0, spAt(1)), "n a=0@-9 b=0;"},
		{"NBIRTH.n", spSent(2) + spBorn("a", 1, 0, spAt(2)), "n b=null;n a=0;"},
		{"NDATA.n", spSent(3) + spData(1, 1, spAt(-7)), "n a=1;"},
	}},
	{name: "a fast controller", rule: "changes", steps: []spStep{
		{"NBIRTH.n", spSent(0) + spBorn("a", 1, 1, spAt(0)), "n a=1;"},
		{"NDATA.n", spSent(1) + spData(1, 0, spAt(61)), "n a=0@61;"},
		{"NBIRTH.n", spSent(2) + spBorn("a", 1, 1, spAt(2)), "n a=1@62;"},
		{"NDATA.n", spSent(3) + spData(1, 0, spAt(3)), "n a=0;" + timeContradicts},
	}},
	{name: "a controller that begins in the past after each power cut", rule: "every=1h stats=sum", summary: `{"count":5,"sum":15}`, steps: []spStep{
		{"NBIRTH.n", spSent(0) + spBorn("a", 1, 1, spAt(0)), ""},
		{"NDATA.n", spSent(1) + spData(1, 2, spAt(-9000)), timeContradicts},
		{"NDATA.n", spSent(2) + spData(1, 3, spAt(-8999)), ""},
		{"NBIRTH.n", spSent(3) + spBorn("a", 1, 4, spAt(3)), ""},
		{"NDATA.n", spSent(4) + spData(1, 5, spAt(-9000)), timeContradicts},
	}},
	{name: "a poll tells when the value of a birth has begun", rule: "changes", steps: []spStep{
		{"NBIRTH.n", spSent(0) + spBorn("a", 1, 1, spAt(0)), "n a=1;"},
		{"NDATA.n", spSent(1) + spData(1, 1, spAt(-9)), ""},
	}},
	{name: "times that stand still", rule: "every=1h stats=sum", summary: `{"count":3,"sum":50}`, steps: []spStep{
		{"NBIRTH.n", spSent(0) + spBorn("a", 1, 0, spAt(-9)), ""},
		{"NDATA.n", spSent(1) + spData(1, 25, spAt(-9)), ""},
		{"NDATA.n", spSent(2) + spData(1, 25, spAt(-9)), ""},
	}},
	{name: "times that prove to have stood still", rule: "every=1h stats=sum", summary: `{"count":2,"sum":49}`, steps: []spStep{
		{"NBIRTH.n", spSent(0) + spBorn("a", 1, 25, spAt(-9)), ""},
		{"NDATA.n", spSent(1) + spData(1, 25, spAt(-9)), ""},
		{"NDATA.n", spSent(2) + spData(1, 24, spAt(-9)), timeFrozen},
	}},
	{name: "a clock with whole seconds does not stand still", rule: "every=1h stats=sum", summary: `{"count":2,"sum":3}`, steps: []spStep{
		{"NBIRTH.n", spSent(0) + spBorn("a", 1, 1, spAt(0)), ""},
		{"NDATA.n", pbNumber(1, epoch/1e6+500) + spData(1, 2, spAt(0)), ""},
		{"NDATA.n", spSent(2) + spData(1, 2, spAt(0)), ""},
	}},
	{name: "a time in the future", rule: "changes", steps: []spStep{
		{"NBIRTH.n", spBorn("a", 1, 1, spAt(0)), "n a=1;"},
		{"NDATA.n", spData(1, 2, spAt(9000)), "n a=2@9000;"},
		{"NDATA.n", spData(1, 3, spAt(2)), "n a=3;" + timeContradicts},
		{"NDATA.n", spData(1, 3, spAt(3)), ""},
	}},
	{name: "history before an unchanged value", rule: "changes deadband=1", steps: []spStep{
		{"NBIRTH.n", spBorn("a", 1, 1, spAt(-9)) + spText(2, strings.Repeat("x", 70), pbBytes(1, "b"), pbNumber(4, 12), spAt(-9)), `n a=1@-9 b="` + strings.Repeat("x", 70) + `"@-9;`},
		{"NDATA.n", spData(1, 2, spAt(-5)) + spText(2, strings.Repeat("x", 70), spAt(-5)), ""},
		{"NDATA.n", spData(1, 7, spAt(-6), spHistorical), "n a=7@-6 a=2@-5;"},
		{"NDATA.n", spData(1, 7, spAt(-6), spHistorical), ""},
		{"NDATA.n", spText(2, "y", spAt(-6), spHistorical), `n b="y"@-6;` + outOfOrder},
	}},
	{name: "history too deep among live readings", rule: "every=1h time=tag stats=sum", summary: `{"count":6,"sum":6,"doubtful":5}`, steps: []spStep{
		{"NBIRTH.n", spBorn("a", 1, 1, spAt(0)), ""},
		{"NDATA.n", spData(1, 1, spAt(2)) + spData(1, 1, spAt(3)) + spData(1, 1, spAt(4)) + spData(1, 1, spAt(5)) + spData(1, 1, spAt(6)), ""},
		{"NDATA.n", spData(1, 5, spAt(1), spHistorical), ""},
	}},
	{name: "a counter's doubt has no seconds", rule: "every=1h hold=2m stats=increase", summary: `{"count":2,"increase":2,"starts":1,"seconds"`, steps: []spStep{
		{"NBIRTH.n", spBorn("a", 1, 1000, spAt(0)), ""},
		{"NBIRTH.n", spBorn("a", 1, 1002, spAt(1)), ""},
	}},
	{name: "a state's doubt has seconds", rule: "every=1h hold=2m stats=increase", summary: `{"count":2,"increase":1,"doubtful":60,`, steps: []spStep{
		{"NBIRTH.n", spBorn("a", 1, 0, spAt(0)), ""},
		{"NBIRTH.n", spBorn("a", 1, 1, spAt(1)), ""},
	}},
	{name: "polls with an old time", rule: "every=1h stats=max", summary: `{"count":2,"max":1}`, steps: []spStep{
		{"NBIRTH.n", spSent(0) + spBorn("a", 1, 1, spAt(-9)), ""},
		{"NDATA.n", spSent(1) + spData(1, 1, spAt(-9)), ""},
		{"NDATA.n", spSent(1) + spData(1, 1, spAt(-9)), ""},
	}},
	{name: "polls in a sum", rule: "every=1h hold=2m stats=sum", summary: `{"count":1,"sum":1,"seconds":180,"integral":180}`, steps: []spStep{
		{"NBIRTH.n", spSent(0) + spBorn("a", 1, 1, spAt(-9)), ""},
		{"NDATA.n", spSent(1) + spData(1, 1, spAt(-9)), ""},
	}},
	{name: "a stop in new history", rule: "every=1h hold=9m stats=last", summary: `{"count":2,"last":0,"seconds":600,"integral":60}`, steps: []spStep{
		{"NBIRTH.n", spSent(0) + spBorn("a", 1, 1), ""},
		{"NCMD.n", "", ""},
		{"NDATA.n", spSent(2) + spData(1, 0, spAt(1), spHistorical), ""},
	}},
	{name: "missed births", rule: "changes", certificates: []Certificate{
		{spGroup + "DBIRTH.n.former", epoch - 3, []byte(spBorn("x", 1, 1))},
		{spGroup + "NBIRTH.n", epoch - 2, []byte(spSession(4) + spBorn("a", 1, 1))},
		{spGroup + "DBIRTH.n.d", epoch - 1, []byte(spBorn("b", 2, 1) + spBorn("c", 3, 1))},
		{spGroup + "DBIRTH.n.silent", epoch, []byte(spBorn("d", 4, 1))},
		{spGroup + "DBIRTH.n.later", epoch + int64(time.Hour), []byte(spBorn("y", 1, 1))},
	}, steps: []spStep{
		{"DDATA.n.d", spData(2, 5), "n.d b=5;"},
		{"DDATA.n.former", spData(1, 5), undefined},
		{"DDATA.n.later", spData(1, 5), undefined},
		{"NDEATH.n", spSession(4), "n a=null;n.d b=null c=null;n.silent d=null;"},
	}},
}

// Each script runs with and without a reload after every step.
func TestSparkplug(t *testing.T) {
	for _, s := range spScripts {
		lookup := func(pattern string) iter.Seq[Certificate] {
			return slices.Values(slices.DeleteFunc(slices.Clone(s.certificates), func(c Certificate) bool { return !subject.Matches(pattern, c.Subject) }))
		}
		for _, reloads := range []bool{false, true} {
			d := newDriver(t, s.rule+" read=sparkplug")
			for i, step := range s.steps {
				d.UseCertificates(lookup)
				d.SetSelection(subject.Set{Subjects: []string{">"}, Except: []string{spGroup + "*.partly.d"}})
				if got := d.spPlay(i, step); got != step.want || d.Unmatched() != "" {
					t.Errorf("%s, step %d: got %q, want %q; lacks %s", s.name, i, got, step.want, d.Unmatched())
				}
				if reloads {
					d.restart()
				}
			}
			if d.finish(); s.summary != "" && !strings.Contains(string(d.sent[len(d.sent)-1].Data), s.summary) {
				t.Errorf("%s: got %s", s.name, d.sent[len(d.sent)-1].Data)
			}
		}
	}
}

// A death with a wrong bdSeq comes at minute 1, or later. The rule then waits until minute 30.
func TestDisputedDeath(t *testing.T) {
	type message struct {
		at          time.Duration
		topic, data string
	}
	death := message{time.Minute, "NDEATH.n", spSession(1)}
	rebirth := message{time.Second, "NBIRTH.n", spSession(3) + spBorn("on", 1, 1)}
	for name, c := range map[string]struct {
		messages []message
		ran      float64
	}{
		"it counts after three seconds": {[]message{death}, 63},
		"a second one changes nothing":  {[]message{death, {62 * time.Second, "NDEATH.n", spSession(0)}}, 63},
		"the node speaks":               {[]message{death, {62 * time.Second, "NDATA.n", spSent(1)}}, 1800},
		"a device speaks":               {[]message{death, {62 * time.Second, "DBIRTH.n.d", spSent(1)}}, 1800},
		"it is owed":                    {[]message{rebirth, {10 * time.Minute, "NDEATH.n", spSession(2)}}, 1800},
		"it is no longer owed":          {[]message{rebirth, {11 * time.Minute, "NDEATH.n", spSession(2)}}, 663},
	} {
		d := newDriver(t, "every=1m hold=30m stats=last read=sparkplug")
		d.add(0, spGroup+"NBIRTH.n", spSession(2)+spBorn("on", 1, 1))
		for _, m := range c.messages {
			d.add(m.at, spGroup+m.topic, m.data)
			d.commit()
			d.restart()
		}
		d.finish()
		if min(d.byTag()["on"].integral, 1800) != c.ran {
			t.Errorf("%s: got %+v", name, d.byTag()["on"])
		}
	}
}

// Each call ends one node, so a driver can take a batch between them. A clock that is set back delays no death.
func TestDisputedDeathsAreBounded(t *testing.T) {
	for _, now := range []time.Duration{3 * time.Second, -time.Hour} {
		d := newDriver(t, "changes read=sparkplug")
		for _, node := range []string{"m", "n"} {
			d.add(0, spGroup+"NBIRTH."+node, spSession(1))
			for i := range MaxKeys/2 - 1 {
				d.add(0, fmt.Sprint(spGroup, "DBIRTH.", node, ".", i), spBorn("a", 1, 1))
			}
			d.add(0, spGroup+"NDEATH."+node, spSession(2))
		}
		d.commit()
		if due, waits := d.NextDue(); !waits || due != epoch+disputeWait || d.CloseDue(due-1) {
			t.Fatalf("the deaths are due at %d: %t", due, waits)
		}
		for _, want := range []int{MaxKeys/2 - 1, MaxKeys/2 - 1, 0} {
			if d.CloseDue(epoch+int64(now)) != (want > 0) || d.Results() != want {
				t.Fatalf("at %v: %d results, want %d", now, d.Results(), want)
			}
			d.commit()
		}
	}
}

// The birth at the successor has the time of the value's last change, and the old computer gets the will afterwards.
func TestSwapKeepsTheBirthLast(t *testing.T) {
	birth := func(minute int64) spStep {
		return spStep{topic: "NBIRTH.n", data: spSent(minute) + spBorn("a", 1, 1, spAt(-5))}
	}
	old, next := newDriver(t, "changes read=sparkplug"), newDriver(t, "changes read=sparkplug")
	old.SetSwap(Replaced)
	next.SetSwap(Successor)
	got := old.spPlay(0, birth(0)) + next.spPlay(1, birth(1)) + old.spPlay(2, spStep{topic: "NDEATH.n"})
	if want := "n a=1@-5;n a=1;n a=null@0';"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSuccessorDoubtsEarlierHistory(t *testing.T) {
	d := newDriver(t, "every=1h time=tag stats=sum read=sparkplug")
	d.SetSwap(Successor)
	d.spPlay(5, spStep{topic: "NBIRTH.n", data: spBorn("a", 1, 1, spAt(5))})
	d.spPlay(6, spStep{topic: "NDATA.n", data: spData(1, 25, spAt(4), spHistorical)})
	if d.finish(); d.byTag()["a"].sum != 26 || d.byTag()["a"].doubtful != 25 {
		t.Errorf("got %+v", d.byTag()["a"])
	}
}

func TestEndedHoldsStayEnded(t *testing.T) {
	const text = "every=1h read=list:.,n,v by=k stats=last hold="
	d := newDriver(t, text+"10m")
	d.add(0, "s", `[{"k":"a/b","n":"on","v":1},{"k":"c","n":"on","v":1}]`)
	d.EndHolds(epoch+int64(time.Minute), func(_, key, _ string) bool { return key == "a/b" }, func() bool { return false })
	d.SetRule(parse(t, text+"20m"))
	if d.finish(); d.byTag()["a/b/on"].integral != 60 || d.byTag()["c/on"].integral != 1200 {
		t.Errorf("got %+v and %+v", d.byTag()["a/b/on"], d.byTag()["c/on"])
	}
}

func (d *driver) spPlay(minute int, step spStep) (got string) {
	d.sent, d.counts.LastUnreadable = nil, Unreadable{}
	if step.topic == "rule" {
		d.SetRule(parse(d.t, step.data))
	} else {
		d.add(time.Duration(minute)*time.Minute, spGroup+step.topic, step.data)
	}
	d.commit()
	for _, m := range d.sent {
		var change struct {
			Tags []struct {
				Name  string
				Value json.RawMessage
				Time  time.Time
			}
		}
		if err := json.Unmarshal(m.Data, &change); err != nil {
			d.t.Fatalf("%s: %v", m.Data, err)
		}
		got += strings.TrimPrefix(m.Subject, spGroup+"TAGS.")
		for _, tag := range change.Tags {
			got += fmt.Sprintf(" %s=%s", tag.Name, tag.Value)
			if at := tag.Time.UnixNano(); at-at%1e6 != m.Time {
				got += fmt.Sprint("@", time.Duration(at-at%1e6-epoch).Minutes())
			}
			got += strings.Repeat("'", tag.Time.Nanosecond()%1e6/1e3)
		}
		got += ";"
	}
	return got + d.counts.LastUnreadable.Reason
}

func TestLimitsOfSparkplug(t *testing.T) {
	var full strings.Builder
	for i := range int64(MaxKeys) {
		full.WriteString(spBorn(fmt.Sprint(i), i, 1))
	}
	one, tooMany := spBorn("a", 1, 1), sparkplug.ErrTooMany.Error()
	d := newDriver(t, "every=1h read=sparkplug")
	for i, step := range []spStep{
		{"NBIRTH.n", full.String() + one, tooMany},
		{"NBIRTH.n", strings.Repeat(pbBytes(2), 1<<20), tooMany},
		{"NBIRTH.n", spNested(2000), sparkplug.ErrTooDeep.Error()},
		{"NBIRTH.n", spTemplate(strings.Repeat("x", 1<<20), strings.Repeat(one, 5000)), badName},
		{"NDATA.n", spData(1, 1), badName},
		{"NDATA.n", strings.Repeat(pbBytes(2, pbBytes(1, strings.Repeat("x", 300)), spNull), 5000), tooMany},
		{"NBIRTH." + strings.Repeat("n", maxGroup), one, longGroup},
		{"NBIRTH.n", full.String(), ""},
		{"NBIRTH.m", spSession(1), manyMetrics},
		{"NDATA.n", spData(MaxKeys-1, 1), ""},
		{"NDEATH.n", "", ""},
		{"NBIRTH.m", spSession(1), ""}, // the dead give way
		{"NDATA.n", spData(1, 1), undefined},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := d.spPlay(i, step)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; got != step.want || got != "" && used > 32<<20 {
			t.Errorf("step %d: got %q, want %q; it has allocated %d bytes", i, got, step.want, used)
		}
		d.restart()
	}
}

func TestCrashesChangeNoResultOfSparkplug(t *testing.T) {
	var steps []spStep
	for _, s := range spScripts {
		steps = append(steps, s.steps...)
	}
	for seed := range uint64(12) {
		const text = "changes read=sparkplug every=5m hold=7m stats=increase"
		rng, calm, rough := rand.New(rand.NewPCG(seed, 0)), newDriver(t, text), newDriver(t, text)
		calm.maxKeys, rough.maxKeys = 2+int(seed), 2+int(seed)
		picks := rng.Perm(300)
		next := func(d *driver) {
			i := d.Counts().Reduced()
			step := steps[picks[i]%len(steps)]
			d.add(time.Duration(i)*time.Minute, spGroup+step.topic, step.data)
		}
		for range picks {
			next(calm)
		}
		for rough.commit(); rough.Counts().Reduced() < uint64(len(picks)); {
			[]func(*driver){next, next, next, (*driver).commit, (*driver).restart}[rng.IntN(5)](rough)
		}
		calm.finish()
		rough.finish()
		if len(calm.sent) < 100 || calm.Counts() != rough.Counts() || !reflect.DeepEqual(calm.sent, rough.sent) {
			t.Errorf("seed %d: the results differ: %+v and %+v", seed, calm.Counts(), rough.Counts())
		}
	}
}

// Any payloads count once, and give valid results and state.
func FuzzSparkplug(f *testing.F) {
	for _, s := range spScripts {
		for i := 1; i < len(s.steps); i++ {
			f.Add(s.steps[i-1].data, s.steps[i].data)
		}
	}
	f.Add(spBorn("\xff\x00", 1, 1), spData(1, 1, pbBytes(15, "\xff\"\x00"), pbNumber(3, math.MaxInt64)))
	f.Fuzz(func(t *testing.T, birth, data string) {
		d := newDriver(t, "changes read=sparkplug every=1h time=tag stats=last,increase")
		for _, step := range []spStep{{"NBIRTH.n", birth, ""}, {"NDATA.n", data, ""}, {"NDEATH.n", data, ""}} {
			d.spPlay(0, step)
			d.restart()
		}
		d.spPlay(0, spStep{"rule", "changes", ""})
		if c := d.Counts(); c.Reduced() != 3 || c.Open != 0 || len(d.state)+len(d.extras) > 0 {
			t.Errorf("%+v, and %d keys remain", c, len(d.state))
		}
	})
}
