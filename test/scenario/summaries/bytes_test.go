package summaries

import (
	"crypto/sha256"
	"encoding/csv"
	"encoding/json"
	"flag"
	"fmt"
	"math/big"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"petiole/internal/testkit/simfs"
	"petiole/storage"
)

var (
	data = flag.String("data", "", "the folder with the temperature and retail files")
	cuts = flag.Int("cuts", 10, "the power cuts of the edge in each run")
)

type reading struct {
	at            time.Time
	subject, data string
}

// results returns what the hub gets for the readings. The edge loses power n times, and the hub is
// away for about half of the run.
func results(t *testing.T, export string, readings []reading, n int) (list []storage.Message) {
	run(t, export, func(p *plant) {
		for i, m := range readings {
			p.clock.Store(max(p.clock.Load(), m.at.UnixNano()))
			_, err := p.js.Publish(m.subject, []byte(m.data))
			p.Must("publish", err)
			if (i+1)*n/len(readings) > i*n/len(readings) {
				p.cutPower()
			}
		}
		p.hub.Start()
		p.finish(len(readings))
		time.Sleep(time.Minute) // the ledger does not show windows without an open reading, which close by the rule's timer
		list = p.stored()
		if l, _ := p.ledger("OUT"); l.Stored != uint64(len(list)) {
			p.T.Errorf("the ledger counts %d results, the hub has %d", l.Stored, len(list))
		}
	})
	return list
}

// cutPower restarts the edge before, during or after the writes for its latest readings.
func (p *plant) cutPower() {
	p.edge.Disk.Logs.SetHook(func(op simfs.Op, _ string) error {
		if op == simfs.OpSync {
			time.Sleep(50 * time.Millisecond)
		}
		return nil
	})
	most := []time.Duration{200 * time.Millisecond, 400 * time.Millisecond, 15 * time.Second}[p.Rand.IntN(3)]
	time.Sleep(time.Duration(p.Rand.Int64N(int64(most))))
	p.edge.PowerCut()
	if p.Rand.IntN(2) == 0 {
		p.hub.PowerCut()
	} else {
		p.hub.Start()
	}
	p.start()
}

func digest(list []storage.Message) string {
	h := sha256.New()
	for _, m := range list {
		fmt.Fprintf(h, "%s %s\n", m.Subject, m.Data)
	}
	return fmt.Sprintf("%d results, %x", len(list), h.Sum(nil)[:8])
}

func TestPowerCutsChangeNoByte(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var readings []reading
	for i := range 30 * *cuts {
		at := morning.Add(time.Duration(i) * 70 * time.Second)
		text := fmt.Sprintf(`{"t":%d,"v":%.2f}`, at.Unix()-random.Int64N(200), 10*random.Float64())
		if i%50 == 49 {
			text = "ERR"
		}
		readings = append(readings, reading{at, fmt.Sprint("plant.m", random.IntN(3)), text})
	}
	for _, rule := range []string{"every=10m fields=v time=t", "changes fields=v deadband=4 heartbeat=10m"} {
		t.Run(rule, func(t *testing.T) {
			calm, cut := results(t, bySubject(rule), readings, 0), results(t, bySubject(rule), readings, *cuts)
			if len(calm) < len(readings)/10 || digest(cut) != digest(calm) {
				t.Errorf("%s after power cuts, %s without", digest(cut), digest(calm))
			}
		})
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func rows(dir, name string) [][]string {
	f := must(os.Open(filepath.Join(dir, name)))
	defer f.Close()
	return must(csv.NewReader(f).ReadAll())[1:]
}

func exact(text string) *big.Rat {
	n, _ := new(big.Rat).SetString(text)
	return n
}

func sumOfTotals(list []storage.Message) *big.Rat {
	total := new(big.Rat)
	for _, m := range list {
		if s := (summary{}); json.Unmarshal(m.Data, &s) == nil && s.Fields["Total"].Sum != "" {
			total.Add(total, exact(s.Fields["Total"].Sum.String()))
		}
	}
	return total
}

// The hub gets what the manual's dry runs of the sample files promise.
func TestSampleFiles(t *testing.T) {
	const dir = "../../../testdata"
	var temperatures, sales []reading
	for _, row := range rows(dir, "readings.csv") {
		temperatures = append(temperatures, reading{must(time.Parse(time.DateTime, row[0])), sensor, row[1]})
	}
	got := digest(results(t, bySubject("changes deadband=2 heartbeat=1h"), temperatures, 1))
	if want := "51 results, 369bad91d6a659a2"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	for _, row := range rows(dir, "sales.csv") {
		sales = append(sales, reading{must(time.Parse(time.DateTime, row[4])), "pos.sale", fmt.Sprintf(`{"InvoiceDate":%q,"Total":%s}`, row[4], row[6])})
	}
	list := results(t, `{subjects: pos.sale, to: OUT, reduce: "every=1h fields=Total stats=sum time=InvoiceDate"}`, sales, 1)
	if total := sumOfTotals(list); len(list) != 10 || total.Cmp(exact("718.78")) != 0 {
		t.Errorf("got %d hours with a total of %s, want 10 with 718.78", len(list), total.FloatString(3))
	}
}

// The expected digests come from a separate implementation of the rules, in Python.
func TestPublicData(t *testing.T) {
	if *data == "" {
		t.Skip("needs -data")
	}
	var bare, timed, sales []reading
	for _, row := range rows(*data, "machine_temperature.csv") {
		at := must(time.Parse(time.DateTime, row[0]))
		bare = append(bare, reading{at, sensor, row[1]})
		timed = append(timed, reading{at, sensor, fmt.Sprintf(`{"timestamp":%q,"value":%s}`, row[0], row[1])})
	}
	for day := range 3 {
		for _, row := range rows(*data, fmt.Sprintf("retail-2010-12-0%d.csv", day+1)) {
			total := new(big.Rat).Mul(exact(row[3]), exact(row[5])).FloatString(18)
			text := fmt.Sprintf(`{"Quantity":%s,"InvoiceDate":%q,"Country":%q,"Total":%s}`, row[3], row[4], row[7], total)
			sales = append(sales, reading{must(time.Parse(time.DateTime, row[4])), "pos.1.sale", text})
		}
	}
	const takings = "every=1h fields=Total,Quantity time=InvoiceDate stats=min,max,sum tokens=1"
	for _, c := range []struct {
		name, rule  string
		readings    []reading
		want, total string
	}{
		{"deadband", "changes deadband=2 heartbeat=1h", bare, "2815 results, 487899d6d7c71bf0", "0"},
		{"hours", "every=1h", bare, "1891 results, ab7a26a107b7de9e", "0"},
		{"late", "every=10m fields=value time=timestamp stats=min,max,sum,first,last", timed, "11347 results, 2dad9f164539168f", "0"},
		{"takings", takings, sales, "32 results, 97b24db4a1b9f282", "150463.3"},
		{"countries", takings + " by=Country", sales, "56 results, 02fe7c2ef30f1c9b", "150463.3"},
	} {
		t.Run(c.name, func(t *testing.T) {
			list := results(t, fmt.Sprintf("{subjects: %q, to: OUT, reduce: %q}", c.readings[0].subject, c.rule), c.readings, *cuts)
			if total := sumOfTotals(list); digest(list) != c.want || total.Cmp(exact(c.total)) != 0 {
				t.Errorf("got %s with a total of %s, want %s and %s", digest(list), total.FloatString(3), c.want, c.total)
			}
		})
	}
}
