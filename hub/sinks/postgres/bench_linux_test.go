package postgres

import (
	"crypto/md5"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/testkit/pgtest"
	"petiole/test/faults/rig"
)

var (
	tableRows = flag.Uint64("rows", 100_000, "the rows that the table has before a benchmark")
	shops     = flag.Uint64("shops", 100, "the shops of BenchmarkDeduplicate")
	memory    = flag.Int64("memory", 0, "the MiB of its server, with the kernel's cache, once the table is filled; needs root")
)

const invoice = `{"InvoiceNo":"%s","StockCode":"85123A","Description":"WHITE HANGING HEART T-LIGHT HOLDER","Quantity":6,"UnitPrice":2.55,"CustomerID":17850,"Country":"United Kingdom"}`

// BenchmarkDeduplicate writes a backlog of all shops into a filled table: without deduplicate, with it, and once more
// as duplicates. The server has its default settings. Run it with -benchtime 1x.
func BenchmarkDeduplicate(b *testing.B) {
	for _, ids := range []struct {
		name, sql string
		of        func(n uint64) string
	}{
		{"ascending", fmt.Sprint(`'till1-' || 1000000000 + n / `, *shops), func(n uint64) string { return fmt.Sprint("till1-", 1_000_000_000 + n / *shops) }},
		{"random", `md5(n::text)`, func(n uint64) string { return fmt.Sprintf("%x", md5.Sum(fmt.Append(nil, n))) }},
	} {
		b.Run(ids.name, func(b *testing.B) {
			server, err := pgtest.New()
			must(b, err)
			defer server.Close()
			limitMemory := confine(b, server)
			must(b, server.CreateDatabase("shop"))
			sql := func(script string) {
				_, err := server.SQL("shop", script)
				must(b, err)
			}
			open := func(deduplicate bool) *writer {
				table, err := New(Options{URL: server.URL("shop"), Table: "sales", Deduplicate: deduplicate})
				must(b, err)
				b.Cleanup(table.Close)
				w := &writer{Table: table, ctx: b.Context()}
				must(b, w.open())
				return w
			}
			last, backlog := *tableRows, min(*tableRows, 400_000)
			drain := func(w *writer, name string, first uint64) {
				var rows []sink.Row
				for n := first; n < first+backlog; n++ {
					last++
					r := sale(last, ids.of(n), fmt.Sprintf(invoice, fmt.Sprint(n)))
					r.Edge = fmt.Sprint("shop", n%*shops)
					r.Subject = r.Edge + ".pos.sale"
					rows = append(rows, r)
				}
				sql("CHECKPOINT")
				cpu, read, began := server.CPU(), server.BytesRead(), time.Now()
				for batch := range slices.Chunk(rows, batchRows) {
					must(b, w.write(batch...))
				}
				b.ReportMetric(float64(backlog)/time.Since(began).Seconds(), name+"-rows/s")
				b.ReportMetric(float64((server.CPU()-cpu).Microseconds())/float64(backlog), name+"-server-µs/row")
				b.ReportMetric(float64(server.BytesRead()-read)/float64(backlog), name+"-read-B/row")
			}
			w := open(false)
			sql(fmt.Sprintf(`INSERT INTO sales SELECT to_timestamp(n), md5(n::text)::uuid, 'shop' || n %% %[1]d, 'shop' || n %% %[1]d || '.pos.sale',
				format('%s', n)::jsonb, NULL, jsonb_build_object('Nats-Msg-Id', %s), n, now() FROM generate_series(1, %d) n; VACUUM ANALYZE sales`, *shops, invoice, ids.sql, last))
			sql("CHECKPOINT") // the kernel cannot take back dirty pages at once
			limitMemory()
			drain(w, "off", last+1)
			began := time.Now()
			w = open(true)
			b.ReportMetric(time.Since(began).Seconds(), "build-s")
			drain(w, "on", last+1)
			drain(w, "skipped", 1)
			b.ReportMetric(sizeOf(b, server, "pg_relation_size('"+w.index.name+"')")/float64(w.position.Written+*tableRows), "index-B/row")
			b.ReportMetric(sizeOf(b, server, "pg_total_relation_size('sales')")/float64(w.position.Written+*tableRows), "total-B/row")
			if w.position.Written != 2*backlog || w.position.Repeated != backlog {
				b.Fatal(w.position.Counts)
			}
		})
	}
}

// confine moves the server into a control group if the flag -memory is set. It returns the function that applies the limit.
func confine(b *testing.B, server *pgtest.Server) (limit func()) {
	if *memory == 0 {
		return func() {}
	}
	group, err := rig.NewCgroup("memory")
	must(b, err)
	b.Cleanup(func() { must(b, group.Close()) })
	for _, pid := range server.PIDs() {
		_ = group.Add(pid) // a client's process may just have ended
	}
	return func() { must(b, group.LimitMemory(*memory<<20)) }
}

func sizeOf(b *testing.B, server *pgtest.Server, expression string) float64 {
	text, err := server.SQL("shop", "SELECT "+expression)
	must(b, err)
	size, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
	must(b, err)
	return size
}

// BenchmarkRemember compares the server's processor time for a sale with and without remember. It writes into two equal
// tables by turns, so a busy machine slows both alike. Records name a tenth of the earlier rows. Run it with -benchtime 1x.
func BenchmarkRemember(b *testing.B) {
	const turns = 30
	server, err := pgtest.New()
	must(b, err)
	defer server.Close()
	must(b, server.CreateDatabase("shop"))
	var last uint64
	sell := func(count int) []sink.Row {
		rows := make([]sink.Row, count)
		for i := range rows {
			last++
			rows[i] = sale(last, fmt.Sprint("till1-", 1_000_000_000+last/100), fmt.Sprintf(invoice, fmt.Sprint(last)))
			rows[i].Edge = fmt.Sprint("shop", last%100)
			rows[i].Subject = rows[i].Edge + ".pos.sale"
		}
		return rows
	}
	for _, deduplicate := range []bool{true, false} {
		var writers [2]*writer
		for i := range writers {
			name := fmt.Sprintf("sales_%v_%d", deduplicate, i)
			table, err := New(Options{URL: server.URL("shop"), Table: name, Deduplicate: deduplicate, Remember: i == 1})
			must(b, err)
			defer table.Close()
			writers[i] = &writer{Table: table, ctx: b.Context()}
			must(b, writers[i].openAndWrite(sell(int(*tableRows))...))
			_, err = server.SQL("shop", "UPDATE "+name+" SET data = data - 'CustomerID' WHERE seq % 10 = 0; VACUUM ANALYZE")
			must(b, err)
		}
		for _, c := range []struct{ size, commits int }{{batchRows, 2}, {100, 40}, {1, 100}} {
			b.Run(fmt.Sprintf("deduplicate=%v/batch=%d", deduplicate, c.size), func(b *testing.B) {
				var spent [2]time.Duration
				for range turns {
					rows := sell(c.size * c.commits)
					for i, w := range writers {
						before := server.CPU()
						for batch := range slices.Chunk(rows, c.size) {
							must(b, w.write(batch...))
						}
						spent[i] += server.CPU() - before
					}
				}
				sales := float64(turns * c.size * c.commits)
				b.ReportMetric(float64(spent[0].Microseconds())/sales, "off-server-µs/row")
				b.ReportMetric(float64(spent[1].Microseconds())/sales, "on-server-µs/row")
				b.ReportMetric(float64(spent[1])/float64(spent[0]), "ratio")
			})
		}
	}
}
