package dryrun

import (
	"bytes"
	"encoding/csv"
	"flag"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var dataDir = flag.String("data", "", "`directory` with machine_temperature.csv, ambient_temperature.csv and retail-2010-12-0[123].csv")

// The hashes come from a separate implementation of the rules, with unlimited precision.
func TestPublicDataSets(t *testing.T) {
	if *dataDir == "" {
		t.Skip("needs -data")
	}
	read := func(name string) string {
		data, err := os.ReadFile(filepath.Join(*dataDir, name+".csv"))
		if err != nil {
			t.Fatal(err)
		}
		return string(data)
	}
	machine, room := read("machine_temperature"), read("ambient_temperature")
	sales := withTotals(t, read("retail-2010-12-01")+read("retail-2010-12-02")+read("retail-2010-12-03"))
	bare := func(subject string) CSV { return CSV{Subject: subject, Time: "timestamp", Value: "value"} }
	const m1, hourly = "plant.m1.temp", "every=1h fields=Total,Quantity time=InvoiceDate stats=min,max,sum tokens=1"
	for _, c := range []struct {
		data, rule string
		options    CSV
		results    uint64
		hash       string
	}{
		{machine, "every=1h", bare(m1), 1891, "ab7a26a107b7de9e"},
		{machine, "every=1h fields=value time=timestamp stats=min,max,sum", CSV{Subject: m1}, 1891, "34e6863cbf4f5fdf"},
		{machine, "every=10m fields=value time=timestamp stats=min,max,sum,first,last", CSV{Subject: m1}, 11347, "2dad9f164539168f"},
		{machine, "changes deadband=2 heartbeat=1h", bare(m1), 2815, "487899d6d7c71bf0"},
		{room, "changes deadband=1 heartbeat=1d", bare("room.temp"), 2166, "321771687dcd8974"},
		{room, "every=1d zone=America/New_York", bare("room.temp"), 311, "fc1766b57dc32dd4"},
		{sales, hourly, CSV{Subject: "pos.1.sale"}, 32, "97b24db4a1b9f282"},
		{sales, hourly + " by=Country", CSV{Subject: "pos.1.sale"}, 56, "02fe7c2ef30f1c9b"},
		{sales, hourly + " by=CustomerID", CSV{Subject: "pos.1.sale"}, 295, "d866cc8c042f034b"},
	} {
		r, err := try(c.rule, c.options, c.data)
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%s: %v to %v, %s", c.rule, r.Readings, r.Results, r.Saving())
		if r.Results.Msgs != c.results || !strings.HasPrefix(r.SHA256, c.hash) {
			t.Errorf("%s: %d results, %.16s; want %d, %s", c.rule, r.Results.Msgs, r.SHA256, c.results, c.hash)
		}
	}
}

// withTotals adds each line's total, as a till would.
func withTotals(t *testing.T, sales string) string {
	rows, err := csv.NewReader(strings.NewReader(sales)).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	for i, row := range rows {
		total := "Total"
		if quantity, ok := new(big.Rat).SetString(row[3]); ok {
			price, _ := new(big.Rat).SetString(row[5])
			places, _ := price.Mul(price, quantity).FloatPrec()
			total = price.FloatString(places)
		}
		rows[i] = append(row, total)
	}
	var out bytes.Buffer
	if err := csv.NewWriter(&out).WriteAll(rows); err != nil {
		t.Fatal(err)
	}
	return out.String()
}
