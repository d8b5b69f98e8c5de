package reduce

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"reflect"
	"slices"
	"testing"
	"time"
)

var recordUpgrade = flag.String("record-upgrade", "", "write testdata/sparkplug-VERSION.json; run this file in that version")

// upgradeRecord is what an earlier version has stored before a step, and the summaries that it has sent from there on.
type upgradeRecord struct {
	Rule          string
	Step          int
	Head          []byte
	State, Extras [][2][]byte
	Summaries     []string
}

// upgradeSteps has an outage with history, a step in each minute.
var upgradeSteps = []spStep{
	0:  {topic: "NBIRTH.n", data: spSession(1)},
	1:  {topic: "DBIRTH.n.d", data: spBorn("parts", 1, 100, spAt(1))},
	2:  {topic: "DDATA.n.d", data: spData(1, 110, spAt(2))},
	3:  {topic: "NDEATH.n", data: spSession(1)},
	11: {topic: "NBIRTH.n", data: spSession(2)},
	12: {topic: "DBIRTH.n.d", data: spBorn("parts", 1, 150, spAt(12))},
	13: {topic: "DDATA.n.d", data: spData(1, 120, spAt(4), spHistorical) + spData(1, 130, spAt(6), spHistorical)},
	14: {topic: "DDATA.n.d", data: spData(1, 140, spAt(9), spHistorical)},
	15: {topic: "DDATA.n.d", data: spData(1, 160, spAt(15))},
	16: {topic: "DDATA.n.d", data: spData(1, 170, spAt(16))},
	17: {topic: "NDEATH.n", data: spSession(2)},
}

// unmarkedSteps has a late will, and history that comes twice and lacks is_historical.
var unmarkedSteps = []spStep{
	0:  {topic: "NBIRTH.n", data: spSent(0) + spSeq(0) + spSession(1)},
	1:  {topic: "DBIRTH.n.d", data: spSent(1) + spSeq(1) + spBorn("parts", 1, 100, spAt(1))},
	2:  {topic: "DDATA.n.d", data: spSent(2) + spSeq(2) + spData(1, 110, spAt(2))},
	11: {topic: "NBIRTH.n", data: spSent(11) + spSeq(0) + spSession(2)},
	12: {topic: "DBIRTH.n.d", data: spSent(12) + spSeq(1) + spBorn("parts", 1, 150, spAt(12))},
	13: {topic: "NDEATH.n", data: spSession(1)},
	14: {topic: "DDATA.n.d", data: spSent(14) + spSeq(2) + spData(1, 110, spAt(2)) + spData(1, 130, spAt(6))},
	15: {topic: "DDATA.n.d", data: spSent(15) + spSeq(3) + spData(1, 160, spAt(15))},
	16: {topic: "DDATA.n.d", data: spSent(16) + spSeq(4) + spData(1, 140, spAt(9))},
	17: {topic: "NDEATH.n", data: spSession(2)},
}

// upgrades has each version's script, and for each rule the steps before which the program changes.
var upgrades = map[string]struct {
	script []spStep
	cuts   map[string][]int
}{
	"0.6": {upgradeSteps, map[string][]int{"every=5m time=tag stats=sum,increase": {3, 13, 14}, "every=1h hold=1h stats=last,increase": {16}}},
	"0.7": {unmarkedSteps, map[string][]int{"every=5m time=tag stats=sum,increase": {3, 13, 16}, "every=1h hold=1h stats=last,increase": {3, 12, 13, 15}}},
}

func (d *driver) playUpgrade(steps []spStep, from, to int) {
	d.sent = nil
	for i := from; i < to; i++ {
		if step := steps[i]; step.topic != "" {
			d.add(time.Duration(i)*time.Minute, spGroup+step.topic, step.data)
		}
		d.commit()
		d.restart()
	}
}

func (d *driver) summariesFrom(steps []spStep, step int) (list []string) {
	d.playUpgrade(steps, step, len(steps))
	d.finish()
	for _, m := range d.sent {
		list = append(list, fmt.Sprintf("%s%s", m.Header[len(headerStart):], m.Data))
	}
	return list
}

func TestUpgradeChangesNoSummaryOfSparkplug(t *testing.T) {
	for version := range upgrades {
		t.Run(version, func(t *testing.T) { checkUpgrade(t, version) })
	}
}

func checkUpgrade(t *testing.T, version string) {
	path := "testdata/sparkplug-" + version + ".json"
	if *recordUpgrade == version {
		os.WriteFile(path, recordUpgrades(t, version), 0o644)
	}
	var records []upgradeRecord
	if file, _ := os.ReadFile(path); json.Unmarshal(file, &records) != nil || len(records) == 0 {
		t.Fatal("no records")
	}
	for _, r := range records {
		d := newDriver(t, r.Rule)
		d.stored, d.state, d.extras = r.Head, fromPairs(r.State), fromPairs(r.Extras)
		d.restart()
		if got := d.summariesFrom(upgrades[version].script, r.Step); !reflect.DeepEqual(got, r.Summaries) || d.Counts().Unreadable > 0 {
			t.Errorf("%s from step %d: got\n%q, want\n%q", r.Rule, r.Step, got, r.Summaries)
		}
	}
}

func recordUpgrades(t *testing.T, version string) (file []byte) {
	script := upgrades[version].script
	for text, steps := range upgrades[version].cuts {
		for _, step := range steps {
			d := newDriver(t, text+" read=sparkplug")
			d.playUpgrade(script, 0, step)
			r := upgradeRecord{d.Rule().String(), step, d.stored, toPairs(d.state), toPairs(d.extras), nil}
			r.Summaries = d.summariesFrom(script, step)
			line, _ := json.Marshal(r)
			file = slices.Concat(file, []byte(",\n"), line)
		}
	}
	return fmt.Appendf(nil, "[%s\n]\n", file[1:])
}

func toPairs(m map[string][]byte) (pairs [][2][]byte) {
	for key, value := range m {
		pairs = append(pairs, [2][]byte{[]byte(key), value})
	}
	return pairs
}

func fromPairs(pairs [][2][]byte) map[string][]byte {
	m := map[string][]byte{}
	for _, p := range pairs {
		m[string(p[0])] = p[1]
	}
	return m
}
