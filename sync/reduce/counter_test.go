package reduce

import (
	"encoding/json"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"petiole/internal/testkit/effort"
)

const daily = "every=1d stats=increase"

// totals closes all windows, and adds up their summaries.
func (d *driver) totals() (increase, doubtful float64) {
	d.finish()
	for _, m := range d.sent {
		var s struct {
			Fields struct {
				Value struct{ Increase, Doubtful float64 }
			}
		}
		if err := json.Unmarshal(m.Data, &s); err != nil {
			d.t.Fatal(err)
		}
		increase, doubtful = increase+s.Fields.Value.Increase, doubtful+s.Fields.Value.Doubtful
	}
	return increase, doubtful
}

// asVersion05 runs step without the extras, and leaves them as they were.
func (d *driver) asVersion05(step func()) {
	d.commit()
	extras := d.extras
	d.extras = nil
	d.restart()
	step()
	d.commit()
	d.extras = extras
	d.restart()
}

func TestCounters(t *testing.T) {
	for _, c := range []struct {
		words, readings    string
		increase, doubtful float64
		alarms, notes      uint64
	}{
		{"", "31200 31201 0 31201 31203", 3, 0, 0, 0},
		{"", "100 101 4294967295 102", 2, 0, 0, 0},
		{"", "5000 5001 4800 4801 4802 4803 4804", 5, 3, 0, 0},
		{"wrap=65536", "65530 65534 2", 8, 0, 0, 0},
		{"", "100 110 120 pause 510 520", 420, 390, 0, 1},
		{"", "100 130 129 135 4", 39, 0, 0, 0},
		{"", "8800 8805 0 0 0 0 8807 8812", 12, 0, 0, 0},
		{"", "100 2150694912 110", 10, 0, 0, 0},
		{"", "0 100 0 105", 205, 0, 0, 0},
		{"", "0 31200 31201", 31201, 31200, 1, 0},
		{"", "100 100.5 9000 9000.5", 8900.5, 8899.5, 1, 0},
		{"", "30000 30000 9000", 9000, 9000, 1, 0},
		{"", "30000 30000 1000", 1000, 0, 0, 0},
		{"", "9000 9001 700 701", 702, 700, 1, 0},
		{"", "100 101 99 102 9000", 8900, 8898, 0, 0}, // it may be a gauge
		{"", "-9e19 9e19 -9e19", 18e19, 0, 0, 0},
		{"wrap=65536", "32760 32766 -32766", 10, 0, 0, 0},
		{"wrap=65536", "30000 30004 2", 6, 0, 0, 0},
		{"wrap=65536", "65000 65001 0 65002", 2, 0, 0, 0},
		{"wrap=65536,4294967296", "4294967290 4", 10, 0, 0, 0},
	} {
		for _, every := range []string{"1d", "1s"} {
			for _, reloads := range []bool{false, true} {
				d := newDriver(t, "stats=increase every="+every+" "+c.words)
				var at time.Duration
				for word := range strings.FieldsSeq(c.readings) {
					if at += time.Second; word == "pause" {
						at += time.Hour
					} else if d.add(at, "s", word); reloads {
						d.asVersion05(func() {})
					}
				}
				increase, doubtful := d.totals()
				if increase != c.increase || doubtful != c.doubtful || len(d.extras) != 1 ||
					every == "1d" && (d.doubted.Odd.Summaries != c.alarms || d.doubted.AfterPause.Summaries != c.notes) {
					t.Errorf("%+v, every %s, reloads %t: %v, %v, %+v, %d extras", c, every, reloads, increase, doubtful, d.doubted, len(d.extras))
				}
			}
		}
	}
}

func TestBasesOutlastEditsThatKeepTheirMeaning(t *testing.T) {
	const counts = daily + " fields=value"
	for _, c := range []struct {
		next    string
		maxKeys int
		want    float64
	}{
		{"changes every=1h fields=value stats=max,increase wrap=65536", 3, 20},
		{counts + " hold=2h", 3, 20},
		{counts, 2, 0},
		{counts + ",t", 3, 20},
		{daily + " fields=a,b,c,d,e,f,g,value", 3, 20},
		{counts + " by=k", 3, 0},
		{counts + " time=t", 3, 0},
	} {
		d := newDriver(t, counts+" hold=1h")
		d.maxKeys = c.maxKeys
		for _, value := range []string{"100", "110"} {
			for _, subject := range []string{"a", "b"} {
				d.add(0, subject, `{"t":"2026-01-01T00:00:00Z","value":`+value+"}")
			}
			d.SetRule(parse(t, c.next))
			d.commit()
			d.restart()
		}
		if got, _ := d.totals(); got != c.want {
			t.Errorf("%+v: the increase is %v", c, got)
		}
	}
}

func TestCountersFollowTheirFields(t *testing.T) {
	d := newDriver(t, daily+" fields=value")
	for _, step := range [][2]string{{"5000", "other,value"}, {"5010", "value,other"}, {"0", "other,third,value"}, {"5020", "value"}, {"5030", "other"}, {"5040", "value"}, {"5050", "value"}} {
		d.add(0, "s", `{"other":7,"value":`+step[0]+"}")
		d.SetRule(parse(t, daily+" fields="+step[1]))
		d.commit()
		d.restart()
	}
	if increase, doubtful := d.totals(); increase != 30 || doubtful != 0 {
		t.Errorf("the increase is %v, of which %v is doubtful", increase, doubtful)
	}
}

// A mark from before version 0.5 ran must take nothing back.
func TestExtrasLapseWithTheirEntries(t *testing.T) {
	d := newDriver(t, daily)
	for _, n := range []string{"100", "101", "9000"} {
		d.add(0, "s", n)
	}
	d.asVersion05(func() { d.add(24*time.Hour, "s", "9001") })
	d.add(24*time.Hour, "s", "102")
	if increase, _ := d.totals(); increase != 8901+102 || len(d.extras) != 1 {
		t.Errorf("the increase is %v, and %d extras remain", increase, len(d.extras))
	}
}

func FuzzExtras(f *testing.F) {
	f.Add([]byte{1, 5, 2, 2, 2, 1, 1, 9, 0, 0, 0, 0, 0, 1, 0, 0, 200, 1, 1, 0, 0, 0})
	f.Add([]byte{1, 1, 1, 7})
	f.Fuzz(func(t *testing.T, tail []byte) {
		d := newDriver(t, daily)
		d.add(0, "s", "0")
		d.add(0, "s", "9000")
		d.commit()
		for key, extra := range maps.Clone(d.extras) {
			d.extras[key] = append(extra[:5], tail...) // most checksums have five bytes
		}
		d.restart()
		d.add(0, "s", "8999")
		if d.totals(); d.Counts().Summarised != 3 {
			t.Errorf("%+v", d.Counts())
		}
	})
}

// healthySeries returns the readings of a machine that sometimes stands still, and their total in version 0.5.
func healthySeries(rng *rand.Rand, resets bool) (series []int64, total float64) {
	n, most, idle := []int64{0, 500, 31200, 1e6}[rng.IntN(4)], []int64{1, 3, 50, 400}[rng.IntN(4)], false
	for range 200 {
		idle = idle != (rng.IntN(100) < 3)
		if resets && rng.IntN(100) < 2 {
			n = 0
		}
		if !idle {
			n += rng.Int64N(most + 1)
		}
		series = append(series, n)
	}
	base := series[0]
	for _, n := range series {
		if n >= base {
			total, base = total+float64(n-base), n
		} else if 10*(base-n) > base {
			total, base = total+float64(n), n
		}
	}
	return series, total
}

func TestRandomCounters(t *testing.T) {
	count := func(series []int64) (increase, doubtful float64) {
		d := newDriver(t, daily)
		for i, n := range series {
			d.add(time.Duration(i)*time.Second, "s", strconv.FormatInt(n, 10))
		}
		return d.totals()
	}
	rng, runs := rand.New(rand.NewPCG(1, 0)), effort.Pick(500, 10_000)
	var changed, corrected, marked int
	for range runs {
		for _, resets := range []bool{false, true} {
			series, want := healthySeries(rng, resets)
			if got, _ := count(series); got != want {
				changed++
			}
		}
		series, want := healthySeries(rng, false)
		from, bad := 1+rng.IntN(190), []int64{0, 0, 0, -1, 65535, 1<<32 - 1}[rng.IntN(6)]
		for i := range 1 + rng.IntN(5) {
			series[from+i] = bad
		}
		if got, doubtful := count(series); got == want {
			corrected++
		} else if doubtful != 0 {
			marked++
		}
	}
	t.Logf("%d of %d healthy totals change; of %d with false readings, %d are corrected and %d marked", changed, 2*runs, runs, corrected, marked)
	if changed > runs/5000 || corrected < runs*90/100 || corrected+marked < runs*94/100 {
		t.Fail()
	}
}

// The machine runs from 08:30 on, and the clock goes back at 09:40.
func TestHeldTimeIsPartialAfterASlowClock(t *testing.T) {
	const minute = time.Minute
	for slow, between := range map[time.Duration]bool{9 * time.Hour: false, 45 * minute: false, 20 * minute: true} {
		d := newDriver(t, "every=1h hold=2h")
		d.add(510*minute, "s", "1")
		d.CloseDue(epoch + int64(580*minute))
		if between {
			d.add(579*minute, "s", "1")
		}
		d.commit()
		d.restart()
		d.add(580*minute-slow, "s", "0")
		d.commit()
		d.restart()
		d.finish()
		var hour string
		for _, m := range d.sent {
			if strings.HasPrefix(string(m.Data), `{"start":"2026-01-01T09:`) {
				hour += string(m.Data)
			}
		}
		if !strings.Contains(hour, `"partial":true,"fields":{"value":`) {
			t.Errorf("a clock that is %v slow gives %q", slow, hour)
		}
	}
}
