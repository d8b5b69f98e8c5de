package postgres

import (
	"os"
	"regexp"

	"petiole/hub/sinks/sink"
)

// testManual runs the columns, the view and the partitions of the manual.
func testManual(f fixture) {
	f.sql("CREATE SCHEMA manual AUTHORIZATION petiole; CREATE SCHEMA originals AUTHORIZATION petiole", "")
	must(f, f.writer(Options{Schema: "originals", Table: "sales"}).openAndWrite(row(1, `{}`)))
	sales := f.writer(Options{Schema: "manual", Table: "sales", Deduplicate: true, Remember: true})
	must(f, sales.openAndWrite(row(1, `{"total":2.55,"sold_at":"2010-12-01T00:59:00+01:00"}`)))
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
	for _, page := range []string{"tasks/fill-postgresql.md", "reference/sinks.md"} {
		manual, err := os.ReadFile("../../../docs/" + page)
		must(f, err)
		for _, block := range regexp.MustCompile("(?s)```sql(.*?)```").FindAllSubmatch(manual, -1) {
			script += string(block[1])
		}
	}
	f.sql(script+"SELECT readings, total, mean::float, lowest, highest FROM hourly_totals; REVOKE UPDATE, DELETE, TRUNCATE ON sales FROM petiole", "4|16|4|1|10")
	must(f, sales.openAndWrite(
		row(2, `{"total":"-0.30","sold_at":"2010-11-30 12:00"}`), row(3, `{"total":"six","sold_at":"2010-02-31T00:00:00Z"}`), row(4, `{"total":[],"sold_at":{}}`), row(5, "\xff"),
	))
	f.sql("SELECT sold::date, sum(total), count(*), count(data) FROM manual.sales GROUP BY 1 ORDER BY 1", "2010-11-30|2.55|1|1\n2010-12-01|-0.30|4|3")
	f.voids(sales)
	f.sql("SELECT count(*) FROM pg_trigger WHERE tgrelid = 'manual.sales_2027'::regclass", "2")
}
