package reduce

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
)

// A machine makes ten parts every ten minutes. A script has ranges of those readings: births, data and history.
func TestHistoryCountsInItsOwnWindows(t *testing.T) {
	const even = "[50 60 60 60 60 60 60 60]"
	for name, c := range map[string]struct {
		script   string
		leapAt   int64 // from this reading on, the counter is 9,000 higher
		want     string
		doubtful int
	}{
		"after the birth":       {script: "b0-0 d1-10 b19-19 h11-18 d20-47", want: even},
		"a doubtful pause":      {script: "b0-0 d1-3 b44-44 h4-43 d45-47", want: even},
		"newest first":          {script: "b0-0 d1-3 b44-44 h43-4 d45-47", want: even},
		"after windows closed":  {script: "b0-0 d1-3 b19-19 d20-30 h4-9 d31-40 h10-18 d41-47", want: even},
		"twice, with a rebirth": {script: "b0-0 d1-10 b19-20 h9-14 h11-18 d21-47", want: even},
		"a second outage":       {script: "b0-0 d1-3 b32-32 h4-5 b44-44 h6-43 d45-47", want: even},
		"half of it":            {script: "b0-0 d1-3 b30-30 h4-11 d31-47", want: "[50 60 0 0 0 240 60 60]", doubtful: 190},
		"a leap within it":      {script: "b0-0 d1-3 b30-30 h4-29 d31-47", leapAt: 14, want: "[50 60 9060 60 60 60 60 60]", doubtful: 9010},
	} {
		for _, reloads := range []bool{false, true} {
			d := newDriver(t, "every=1h read=sparkplug stats=increase,mean time=tag")
			var now int64
			send := func(kind rune, i int64) {
				value := 5000 + 10*i
				if c.leapAt > 0 && i >= c.leapAt {
					value += 9000
				}
				topic, data := "NDATA.n", spData(1, value, spAt(10*i))
				switch kind {
				case 'b':
					topic, data = "NBIRTH.n", spBorn("parts", 1, value, spAt(10*i))
				case 'h':
					data = spData(1, value, spAt(10*i), spHistorical)
				}
				now = max(now, i)
				if d.add(time.Duration(now)*10*time.Minute, spGroup+topic, data); reloads {
					d.commit()
					d.restart()
				}
			}
			for word := range strings.FieldsSeq(c.script) {
				var kind rune
				var i, last int64
				if _, err := fmt.Sscanf(word, "%c%d-%d", &kind, &i, &last); err != nil {
					t.Fatal(err)
				}
				for send(kind, i); i != last; send(kind, i) {
					i += min(max(last-i, -1), 1)
				}
			}
			if hours, doubtful := d.hourly(); fmt.Sprint(hours) != c.want || doubtful != c.doubtful || d.Counts().Open > 0 {
				t.Errorf("%s, reloads %t: %v with %d doubtful, %+v", name, reloads, hours, doubtful, d.Counts())
			}
		}
	}
}

// hourly closes all windows, and adds up their summaries. Like the manual's view, it skips repeated IDs.
func (d *driver) hourly() (increase [8]int, doubtful int) {
	d.finish()
	seen := map[string]bool{}
	for _, m := range d.sent {
		var s struct {
			Start  time.Time
			Fields map[string]struct{ Increase, Doubtful int }
		}
		if err := json.Unmarshal(m.Data, &s); err != nil {
			d.t.Fatal(err)
		}
		if id := strings.Fields(string(m.Header))[2]; !seen[id] {
			seen[id] = true
			increase[s.Start.Hour()] += s.Fields[soleField].Increase
			doubtful += s.Fields[soleField].Doubtful
		}
	}
	return increase, doubtful
}
