package reduce

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/testkit/effort"
)

// tagResults is what the manual's views make of one tag's results.
type tagResults struct {
	last                              string
	at                                time.Time
	tied                              bool // another value has the same time
	sum, increase, integral, doubtful float64
}

// play gives a node's messages to a rule. With reloads, it loads the stored state after each few of them.
func (n *modelNode) play(t *testing.T, text string, reloads bool) *driver {
	d := newDriver(t, text+" read=sparkplug")
	selection := subject.SetOf(">")
	if n.fan && n.fanUnselected {
		selection.Except = []string{spGroup + "*.n.fan"}
	}
	d.SetSelection(selection)
	for i, m := range n.sent {
		if d.add(m.arrival(), spGroup+m.topic, m.data); reloads && i%3 == 0 {
			d.commit()
			d.restart()
		}
	}
	for d.CloseDue(epoch + n.now*int64(time.Second)) {
	}
	d.EndHolds(epoch+n.now*int64(time.Second), func(_, _, _ string) bool { return true }, func() bool { return false })
	d.finish()
	return d
}

func (d *driver) byTag() map[string]*tagResults {
	tags := map[string]*tagResults{}
	of := func(name string) *tagResults {
		if tags[name] == nil {
			tags[name] = &tagResults{}
		}
		return tags[name]
	}
	for _, m := range d.sent {
		var result struct {
			Tags []struct {
				Name  string
				Value json.RawMessage
				Time  time.Time
			}
			Key    string
			Fields map[string]struct{ Sum, Increase, Integral, Doubtful float64 }
		}
		if err := json.Unmarshal(m.Data, &result); err != nil {
			d.t.Fatalf("%s: %v", m.Data, err)
		}
		for _, tag := range result.Tags {
			switch r, at := of(tag.Name), tag.Time.Round(time.Microsecond); {
			case at.After(r.at):
				r.last, r.at, r.tied = string(tag.Value), at, false
			case at.Equal(r.at):
				r.tied = r.tied || r.last != string(tag.Value)
			}
		}
		if f, ok := result.Fields[soleField]; ok {
			r := of(result.Key)
			r.sum, r.increase, r.integral, r.doubtful = r.sum+f.Sum, r.increase+f.Increase, r.integral+f.Integral, r.doubtful+f.Doubtful
		}
	}
	return tags
}

// The law: each tag's last value by time, sum, increase and run time equals the truth, or is marked as doubtful, or
// the check fails. With a whole history, they equal the truth wherever bounded state suffices.
// A healthy node fails no check, and has no mark without an outage. A clock that is steadily off fails it once.
func TestLawOfSparkplug(t *testing.T) {
	var exact, marked, alarms int
	for seed := range uint64(effort.Pick(280, 3000)) {
		n := runModel(seed)
		for _, text := range []string{
			"changes", "every=1m time=tag stats=sum", "every=1m time=tag stats=increase", "every=1m stats=sum", "every=1m stats=increase",
			"changes every=1m hold=8h stats=last",
		} {
			d := n.play(t, text, false)
			if seed%10 == 0 && !reflect.DeepEqual(d.sent, n.play(t, text, true).sent) {
				t.Errorf("seed %d, %s: reloads change the results", seed, text)
			}
			if c := d.Counts(); c.Unreadable > 0 {
				alarms++
				if !n.explains(c) {
					t.Errorf("seed %d, %s: %d false alarms: %s\n%+v", seed, text, c.Unreadable, c.LastUnreadable.Reason, n.quirks)
				}
				if !n.isSteadilyOff() || c.LastUnreadable.Reason != timeContradicts { // that alarm is acknowledged for good
					continue
				}
			}
			for _, c := range n.claims(d) {
				switch {
				case c.marked && n.isHealthy() && n.outages == 0:
					t.Errorf("seed %d, %s: %s, and is marked\n%+v", seed, text, c.text, n.quirks)
				case c.holds:
					exact++
				case c.marked && !c.mustHold:
					marked++
				default:
					t.Errorf("seed %d, %s: %s, marked: %t\n%+v", seed, text, c.text, c.marked, n.quirks)
				}
			}
		}
	}
	t.Logf("%d results equal the truth, and %d others are marked; %d runs fail the check", exact, marked, alarms)
}

// explains reports whether the node deserves its alarms.
func (n *modelNode) explains(c Counts) bool {
	reason := c.LastUnreadable.Reason
	if n.constantBdSeq && n.lateWills { // any message may come after its death
		return reason == afterDeath || n.fault != noFault
	}
	if n.clockJumps && reason == clockBack && (n.fan || n.offset != 0) { // no birth has dated those values again
		return true
	}
	switch n.fault {
	case slowController, fastController:
		once := reason == timeContradicts && c.Unreadable == 1
		return once || !n.isSteadilyOff()
	case frozenController, resetController:
		return slices.Contains([]string{timeContradicts, timeFrozen, clockBack}, reason)
	case losesMessages:
		return reason == seqHole
	case queuesMessages:
		return reason == clockBack
	}
	return false
}

// claim is one result, compared with the truth.
type claim struct {
	text                    string
	holds, marked, mustHold bool
}

func (n *modelNode) claims(d *driver) (list []claim) {
	got, r := d.byTag(), d.Rule()
	// A timeline and a counter have room for a few outages. History that is sent backwards takes more of it.
	fits := n.flush != noHistory && n.outages <= 2 && (n.flush != newestFirst || n.outages < 2 && !n.twice)
	for name, want := range n.truths {
		tag := got[name]
		if tag == nil {
			return []claim{{text: name + " has no result"}}
		}
		add := func(what string, got any, holds, mustHold bool) {
			list = append(list, claim{fmt.Sprintf("the %s of %s is %v, want %+v", what, name, got, *want), holds, tag.doubtful != 0, mustHold})
		}
		if r.Changes {
			add("last value", tag.last, tag.last == want.last && !tag.tied, true)
		}
		switch sum, rise, ran := int64(tag.sum), int64(tag.increase), int64(tag.integral); {
		case r.Stats.String() == "sum":
			add("sum", sum, sum == want.sum, fits || n.flush == noHistory)
		case r.Stats.String() == "increase" && name == "parts":
			// No message shows a reset in an outage without history, if the counter has passed its former value again.
			hidden := n.resets && n.flush == noHistory && want.rise-want.unseen <= rise && rise <= want.rise
			add("increase", rise, rise == want.rise || hidden, fits || !n.resets)
		case r.Hold > 0 && name == "running":
			// A dead node's tags are null, so they have no run time. Without a death and without history, no message shows
			// a stop that has begun and ended within an outage.
			hidden := n.flush == noHistory && n.stopsUnseen && (n.lostWills || n.lateWills)
			unreported := !n.stopsBuffered && ran >= want.ranOnline && ran <= want.ran
			add("run time", ran, ran == want.ran || unreported || hidden, n.outages == 0)
		}
	}
	return list
}
