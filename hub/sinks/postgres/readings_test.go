package postgres

import (
	"bytes"
	"encoding/json"
	"math"
	"os"
	"regexp"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/rule"
	"petiole/storage"
	"petiole/sync/reduce"
)

func testRepairs(f fixture) {
	repaired := func(seq uint64, payload string) sink.Row {
		return sink.NewRow(&storage.Message{Seq: seq, Subject: "s", Data: []byte(payload)})
	}
	w := f.writer(Options{Table: "repairs"})
	must(f, w.openAndWrite(repaired(1, "{\"n\":nan}\x00")))
	f.sql("ALTER TABLE repairs ADD n int GENERATED ALWAYS AS ((data->>'n')::int) STORED", "")
	must(f, w.write(repaired(2, "{\"n\":\"x\"}\x00"), repaired(3, "[inf]")))
	f.sql("SELECT data, encode(raw, 'escape') FROM repairs ORDER BY seq", `{"n": null}|{"n":nan}\000`+"\n"+`|{"n":"x"}\000`+"\n[null]|[inf]")
	if w.position.Counts != (sink.Counts{Written: 2, Raw: 1}) {
		f.Errorf("the counts are %+v", w.position.Counts)
	}
}

// testRecipes applies each rule that the manual tries to the sample messages, and reads the results
// through the manual's views.
func testRecipes(f fixture) {
	page := f.file("docs/reference/readings.md")
	var rows []sink.Row
	for _, try := range regexp.MustCompile(`\$ petiole-edge export try '(.*)' --jsonl (\S+) --subject (\S+)`).FindAllSubmatch(page, -1) {
		for _, m := range f.results(string(try[1]), string(try[2]), string(try[3])) {
			for range 1 + bytes.Count(m.Header, []byte(reduce.IDHeader)) { // a restore repeats summaries
				r := sink.NewRow(&storage.Message{Seq: uint64(len(rows) + 1), Time: m.Time, Subject: m.Subject, Header: m.Header, Data: m.Data})
				r.Edge = "plant-7"
				rows = append(rows, r)
			}
		}
	}
	rows = append(rows, row(98, `{"tags":"from before the rule"}`), row(99, "ERR"))
	f.sql("CREATE SCHEMA recipes AUTHORIZATION petiole", "")
	must(f, f.writer(Options{Schema: "recipes", Table: "plant"}).openAndWrite(rows...))
	const session = "SET ROLE petiole; SET search_path = recipes;"
	for _, block := range regexp.MustCompile("(?s)```sql(.*?)```").FindAllSubmatch(page, -1) {
		f.sql(session+string(block[1]), "")
	}
	f.sql(session+"SELECT time::time, site, tag, value FROM (TABLE tag_values UNION ALL TABLE field_values) v ORDER BY subject, time, tag",
		`09:00:00|plant-7|code|1
09:00:00|plant-7|temp|60
09:03:00|plant-7|code|2
09:04:00|plant-7|temp|
09:00:00|plant-7|Oven.Running|1
09:00:00|plant-7|Oven.Temp|200
09:01:00|plant-7|Oven.Running|
09:00:00|plant-7|flow|3.5
09:00:00|plant-7|room1:temp|21.5
08:59:58|plant-7|7.Speed|1450`)
	f.sql(session+"SELECT time::time, site, tag, round(value, 2), increase - doubtful, integral FROM tag_windows ORDER BY subject, time",
		`05:00:00|plant-7|value||39|
08:00:00|plant-7|value|1.00||900
09:00:00|plant-7|value|1.00||3600
10:00:00|plant-7|value|0.17||600
11:00:00|plant-7|value|0.00||0
12:00:00|plant-7|value|0.00||0`)
}

// file reads a file of the repository.
func (f fixture) file(name string) []byte {
	content, err := os.ReadFile("../../../" + name)
	must(f, err)
	return content
}

// results returns what a rule makes of a recording's messages on one subject.
func (f fixture) results(text, recording, subject string) []reduce.Result {
	parsed, err := rule.Parse(text)
	must(f, err)
	r := reduce.New(parsed)
	for line := range bytes.Lines(f.file(recording)) {
		var m struct {
			Subject, Payload string
			Time             time.Time
		}
		must(f, json.Unmarshal(line, &m))
		if at := m.Time.UnixNano(); m.Subject == subject {
			r.Add(reduce.Reading{Seq: r.Counts().Reduced() + 1, Time: at, Arrival: at, Subject: subject, Data: []byte(m.Payload)})
		}
	}
	for r.CloseDue(math.MaxInt64) {
	}
	return r.Take().Results
}
