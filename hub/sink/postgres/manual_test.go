package postgres

import (
	"os"
	"regexp"
	"time"

	"petiole/hub/sink"
)

// testManual runs the views and the query of the manual.
func testManual(f fixture) {
	manual, err := os.ReadFile("../../../docs/reference/sinks.md")
	must(f, err)
	f.sql("CREATE SCHEMA manual AUTHORIZATION petiole", "")
	withClock := func(seq uint64, ahead time.Duration, clock string) sink.Row {
		r := row(seq, `{"Quantity":1,"UnitPrice":1}`)
		r.Time, r.Headers = r.Stored.Add(ahead), []byte(`{"Edge-Clock":"`+clock+`"}`)
		return r
	}
	must(f, f.writer(Options{Schema: "manual", Table: "sales"}).openAndWrite(
		row(1, `{"Quantity":6,"UnitPrice":2.55,"sold_at":"2010-11-30T23:59:00Z"}`), row(2, `{"Quantity":"-1","UnitPrice":"0.30"}`), row(3, `{"Quantity":"six"}`), row(4, "\xff"),
		withClock(5, 24*time.Hour, "2010-12-01T08:20:00.123456789Z"), withClock(6, 0, "1970-01-01T00:00:00Z"), withClock(7, time.Second, "noon"),
	))
	summary := func(seq uint64, id, rest string) sink.Row {
		r := row(seq, `{"start":"2010-12-01T08:00:00Z",`+rest+`}`)
		r.Headers = []byte(`{"Summary-Id":"` + id + `"}`)
		return r
	}
	must(f, f.writer(Options{Schema: "manual", Table: "hourly"}).openAndWrite(
		summary(1, "a", `"count":3,"fields":{"Total":{"count":3,"sum":6,"min":1,"max":3}}`),
		summary(2, "b", `"count":1,"fields":{}`),
		summary(3, "a", `"count":2,"fields":{"Total":{"count":2,"sum":3,"min":1,"max":2}}`), // from the edge's backup
		summary(4, "c", `"count":1,"fields":{"Total":{"count":1,"sum":10,"min":10,"max":10}}`),
		row(5, `{"Total":5,"start":"morning"}`), // from before the rule
	))
	script := "SET ROLE petiole; SET search_path = manual;"
	for _, block := range regexp.MustCompile("(?s)```sql(.*?)```").FindAllSubmatch(manual, -1) {
		script += string(block[1])
	}
	f.sql(script+"SELECT readings, total, mean::float, lowest, highest FROM hourly_totals", "|2010-12-01 08:00:00+00|18.00|2\n4|16|4|1|10")
	f.sql("SET search_path = manual; SELECT day, total FROM daily_totals WHERE day < '2010-12-01'", "2010-11-30|15.30")
}
