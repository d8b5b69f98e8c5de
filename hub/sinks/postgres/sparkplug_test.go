package postgres

import (
	"bytes"
	"regexp"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/rule"
	"petiole/node/ops/dryrun"
	"petiole/storage"
)

// testSparkplug reads messages of Eclipse Tahu's library through a rule and the manual's view.
func testSparkplug(f fixture) {
	parsed, err := rule.Parse("changes read=sparkplug")
	must(f, err)
	run, err := dryrun.NewRecording(parsed, "", 100)
	must(f, err)
	must(f, run.Read("sample", bytes.NewReader(f.file("testdata/sparkplug.jsonl"))))
	var rows []sink.Row
	for i, m := range run.Finish().First {
		prefix := []string{"", "plant-7."}[i%2]
		rows = append(rows, sink.NewRow(&storage.Message{Seq: uint64(i + 1), Subject: prefix + m.Subject, Data: []byte(m.Data)}))
	}
	rows = append(rows, row(99, `{"tags":[{"name":"of another format","value":1}]}`))
	f.sql("CREATE SCHEMA sparkplug AUTHORIZATION petiole", "")
	must(f, f.writer(Options{Schema: "sparkplug", Table: "plant"}).openAndWrite(rows...))
	const session = "SET ROLE petiole; SET search_path = sparkplug;"
	pages := append(f.file("docs/reference/readings.md"), f.file("docs/reference/sparkplug.md")...)
	for _, block := range regexp.MustCompile("(?s)```sql(.*?)```").FindAllSubmatch(pages, -1) {
		f.sql(session+string(block[1]), "")
	}
	f.sql(session+`SELECT time::time, "group", node, device, tag, value, text FROM sparkplug_values ORDER BY time, tag`,
		`09:00:00|hall|line1||Batch||A17
09:01:00|hall|line1|Oven 1.2|Cooler|3|3
09:01:00|hall|line1|Oven 1.2|Fan/RPM|900.1|900.1
09:02:00|hall|line1|Oven 1.2|Cooler|-18|-18
09:03:00|hall|line1||Batch||
09:03:00|hall|line1|Oven 1.2|Cooler||
09:03:00|hall|line1|Oven 1.2|Fan/RPM||`)
}
