//go:build linux

package main

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/base/samples"
	"petiole/test/faults/rig"
)

// sale is a message. It usually carries no number, so that only the sink can tell equal ones apart.
type sale struct {
	subject, note, payload string // note is the value of a header
	raw                    bool   // jsonb refuses the payload
	id                     string // its Nats-Msg-Id, if any
	twin                   bool   // it repeats an earlier sale at another shop
}

// oddSales must stay data. The edge refuses NUL in a subject.
var oddSales = []sale{
	{subject: `pos.');DROP/**/TABLE"sales";--`, note: `"},'\`, payload: `{"a":"');--\"\\"}`},
	{subject: "pos.\xff", note: "a\x00\xffb", payload: "\"\xff\"", raw: true},
	{subject: "pos.nul", payload: "\x00", raw: true},
	{subject: "pos./{a,NULL}", payload: `{"a":"\u0000"}`, raw: true},
	{subject: "pos.odd", payload: `"\ud800"`, raw: true},
	{subject: "pos.odd", payload: "1e131072", raw: true},
	{subject: "pos.odd", payload: "{\n\"two\": \"lines\"}"},
	{subject: "pos.empty", raw: true},
}

// loadSales turns each row of the CSV files into a JSON object. Without files it takes samples, and
// sells some twice.
func loadSales(pattern string) ([]sale, error) {
	sales := slices.Clone(oddSales)
	if pattern == "" {
		for i, s := range samples.Sales()[:400] {
			sales = append(sales, sale{subject: "pos.sale", payload: string(s.Data)})
			if i%20 == 0 {
				sales = append(sales, sales[len(sales)-1])
			}
		}
		return sales, nil
	}
	paths, _ := filepath.Glob(pattern)
	if len(paths) == 0 {
		return nil, fmt.Errorf("no file matches %s", pattern)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		records, err := csv.NewReader(bytes.NewReader(text)).ReadAll()
		if err != nil || len(records) == 0 {
			return nil, fmt.Errorf("%s is empty or no CSV: %v", path, err)
		}
		for _, record := range records[1:] {
			object := map[string]string{}
			for i, name := range records[0] {
				object[name] = record[i]
			}
			payload, _ := json.Marshal(object) // cannot fail for strings
			sales = append(sales, sale{subject: "pos.sale", payload: string(payload)})
		}
	}
	return sales, nil
}

func countEqual(sales []sale) int {
	distinct := map[sale]bool{}
	for _, s := range sales {
		distinct[s] = true
	}
	return len(sales) - len(distinct)
}

// shop is an edge that keeps what it has exported.
type shop struct {
	name    string
	js      jetstream.JetStream
	capture jetstream.Stream
}

func (w *world) openShop(name, hubBlock string) {
	port, err := rig.FreePort()
	w.must(err)
	store := filepath.Join(w.dir, name)
	conf, err := rig.WriteFile(w.dir, name+".conf", fmt.Sprintf(`listen: %q
server_name: %q
jetstream { store_dir: %q }
exports: [{ subjects: "pos.>", to: %s, keep: "7d" }]
%s
`, rig.Addr(port), name, store, stream, hubBlock))
	w.must(err)
	edge, err := rig.Start(name, store+".log", w.programs.Edge, "-c", conf)
	w.must(err)
	w.cleanups = append(w.cleanups, edge.Kill)
	w.must(rig.WaitReady(edge, rig.Addr(port), rig.StartTimeout))
	s := &shop{name: name}
	s.js, err = jetstream.New(w.connect(rig.Addr(port)), jetstream.WithPublishAsyncTimeout(rig.Patience))
	w.must(err)
	w.await(func() error {
		s.capture, err = s.js.Stream(w.ctx, "EXPORT_"+stream)
		return err
	})
	w.shops = append(w.shops, s)
}

// shopOf gives equal sales to the same shop, and a twin to the next.
func (w *world) shopOf(s sale) *shop {
	i := crc32.ChecksumIEEE([]byte(s.payload)) % shops
	if s.twin {
		i = (i + 1) % shops
	}
	return w.shops[i]
}

// publish returns the sequences under which the shops have acknowledged the sales.
func (w *world) publish(sales []sale) (seqs []uint64) {
	for window := range slices.Chunk(sales, 2000) {
		var pending []jetstream.PubAckFuture
		for _, s := range window {
			m := &nats.Msg{Subject: s.subject, Data: []byte(s.payload)}
			if s.note != "" {
				m.Header = nats.Header{"Note": {s.note}}
			}
			future, err := w.shopOf(s).js.PublishMsgAsync(m, jetstream.WithMsgID(s.id))
			w.must(err)
			pending = append(pending, future)
		}
		for _, future := range pending {
			select {
			case ack := <-future.Ok():
				seqs = append(seqs, ack.Sequence)
			case err := <-future.Err():
				w.must(fmt.Errorf("publish on %q: %w", future.Msg().Subject, err))
			}
		}
	}
	w.sold += len(sales)
	return seqs
}

// sell publishes the sales up to a percentage of all, and returns the rows that they must become. It
// calls the faults while these sales are under way.
func (w *world) sell(percent float64, faults ...func()) (rows []row) {
	sales := w.sales[w.sold:int(float64(len(w.sales))*percent/100)]
	seqs := w.publish(sales)
	for _, fault := range faults {
		fault()
	}
	for i, s := range sales {
		shop := w.shopOf(s)
		stored, err := shop.capture.GetMsg(w.ctx, seqs[i])
		w.must(err)
		rows = append(rows, s.row(shop.name, stored.Time))
		w.want[rows[i]]++
	}
	return rows
}
