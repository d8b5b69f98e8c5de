package postgres

import (
	"os"
	"regexp"
)

// testManual runs the views and the query of the manual.
func testManual(f fixture) {
	manual, err := os.ReadFile("../../../docs/sinks.md")
	must(f, err)
	f.sql("CREATE SCHEMA manual AUTHORIZATION petiole", "")
	must(f, f.writer(Options{Schema: "manual", Table: "sales"}).openAndWrite(
		row(1, `{"Quantity":6,"UnitPrice":2.55}`), row(2, `{"Quantity":"-1","UnitPrice":"0.30"}`), row(3, `{"Quantity":"six"}`), row(4, "\xff"),
	))
	const window = `{"start":"2010-12-01T08:00:00Z",`
	must(f, f.writer(Options{Schema: "manual", Table: "hourly"}).openAndWrite(
		row(1, window+`"seq":1,"count":3,"fields":{"Total":{"count":3,"sum":6,"min":1,"max":3}}}`),
		row(2, window+`"seq":4,"count":1,"fields":{}}`),
		row(3, window+`"seq":1,"count":2,"fields":{"Total":{"count":2,"sum":3,"min":1,"max":2}}}`), // from the edge's backup
		row(4, window+`"seq":4,"count":1,"restored":"2010-12-01T08:30:00Z","fields":{"Total":{"count":1,"sum":10,"min":10,"max":10}}}`),
	))
	script := "SET ROLE petiole; SET search_path = manual;"
	for _, block := range regexp.MustCompile("(?s)```sql(.*?)```").FindAllSubmatch(manual, -1) {
		script += string(block[1])
	}
	f.sql(script+"SELECT readings, total, mean::float, lowest, highest FROM hourly_totals", "|2010-12-01 08:00:00+00|15.00|2\n4|16|4|1|10")
}
