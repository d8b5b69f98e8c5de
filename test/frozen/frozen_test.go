//go:build linux

package frozen

import (
	"archive/zip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet"
	"petiole/internal/fleet/release"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/pgtest"
	"petiole/test/faults/rig"
)

const stores = "../../testdata/stores"

func TestStoresOfEachReleaseOpenWhole(t *testing.T) {
	if testing.Short() {
		t.Skip("looks at programs from outside, which are built without the race detector")
	}
	var programs rig.Programs
	if err := programs.Missing(t.Context(), t.TempDir(), true); err != nil {
		t.Fatal(err)
	}
	for minor := 1; ; minor++ {
		version := fmt.Sprint("0.", minor)
		file := filepath.Join(stores, version+".zip")
		if _, err := os.Stat(file); err != nil {
			if release.Compare(version+".0", release.Oldest) <= 0 {
				t.Fatalf("release %s has no frozen stores: %v", version, err)
			}
			return
		}
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			c := thaw(t, file, programs)
			c.restoreBackups()
			c.openMachines()
			c.deliverSales()
			c.checkBuckets()
			c.checkRules()
			c.checkSixthRules()
			c.checkMQTT()
			c.checkLedgers()
			c.restartHub()
			c.openCluster()
		})
	}
}

// thawed is a company whose stores this checkout's programs open.
type thawed struct {
	Company
	t        *testing.T
	postgres *pgtest.Server // nil without a sink
}

func (c *thawed) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err, c.Logs())
	}
}

// thaw unpacks a company, and moves its machines to free ports.
func thaw(t *testing.T, file string, programs rig.Programs) *thawed {
	c := &thawed{Dir: t.TempDir(), Programs: programs, t: t}
	t.Cleanup(c.Close)
	archive, err := zip.OpenReader(file)
	c.must(err)
	defer archive.Close()
	c.must(os.CopyFS(c.Dir, archive))
	c.must(json.Unmarshal([]byte(c.read(AnswersFile)), &c.Answers))

	var moves []string
	for name, addr := range c.Addrs {
		port, err := rig.FreeUDPPort()
		c.must(err)
		c.Addrs[name] = rig.Addr(port)
		moves = append(moves, addr, c.Addrs[name])
	}
	if c.Postgres != "" {
		c.postgres = pgtest.ForTest(t)
		moves = append(moves, c.Postgres, c.postgres.URL(Database))
	}
	for _, pattern := range []string{"*.conf", "*/joined.conf"} {
		names, err := fs.Glob(archive, pattern)
		c.must(err)
		for _, name := range names {
			_, err := rig.WriteFile(c.Dir, name, strings.NewReplacer(moves...).Replace(c.read(name)))
			c.must(err)
		}
	}
	return c
}

func (c *thawed) read(name string) string {
	text, err := os.ReadFile(filepath.Join(c.Dir, name))
	c.must(err)
	return string(text)
}

// restoreBackups runs before the others, so a restored machine finds neither a peer nor its database.
func (c *thawed) restoreBackups() {
	ctx := c.t.Context()
	for machine, view := range c.Backups {
		store := []string{"--store_dir", machine + "-restored"}
		_, err := c.Run(ctx, machine, append([]string{"storage", "restore", machine + ".backup"}, store...)...)
		c.must(err)
		c.must(c.Start(ctx, machine, store...))
		c.must(view.Check(ctx, c.URL(machine)))
		c.must(c.Stop(machine))
	}
}

// openMachines goes from the top down, so each machine is looked at before a backlog reaches it.
func (c *thawed) openMachines() {
	ctx := c.t.Context()
	if c.postgres != nil {
		c.must(c.postgres.CreateDatabase(Database))
		_, err := c.postgres.SQL(Database, c.read(DumpFile))
		c.must(err)
	}
	for _, machine := range []string{Office, Hub, Edge} {
		if view := c.Views[machine]; view != nil {
			c.must(c.Start(ctx, machine))
			c.must(view.Check(ctx, c.URL(machine)))
		}
	}
}

func (c *thawed) wantPayloads(machine, stream string, want []string) {
	c.t.Helper()
	got, err := c.Payloads(c.t.Context(), machine, stream, Has(want[len(want)-1]))
	c.must(err)
	if !slices.Equal(got, want) {
		c.t.Errorf("%s has %q in %s, want %q", machine, got, stream, want)
	}
}

// deliverSales checks that the backlog and a new sale arrive once, and in order.
func (c *thawed) deliverSales() {
	ctx := c.t.Context()
	c.must(c.Sell(ctx))
	var sales, rows []string
	for n := 1; n <= c.Sales; n++ {
		sales = append(sales, Sale(n))
		if !slices.Contains(c.Voided, n) {
			rows = append(rows, Sale(n))
		}
	}
	c.wantPayloads(Hub, Sales, sales)
	if c.Views[Office] != nil {
		c.wantPayloads(Office, Sales, sales)
	}
	if c.postgres == nil {
		return
	}
	var table string
	c.must(rig.Retry(ctx, func(context.Context) (err error) {
		table, err = c.postgres.SQL(Database, "SELECT data FROM sales ORDER BY (data->>'n')::int")
		if err == nil && !strings.Contains(table, Sale(c.Sales)) {
			err = fmt.Errorf("the table lacks the last sale:\n%s", table)
		}
		return err
	}))
	if strings.TrimSpace(table) != strings.Join(rows, "\n") {
		c.t.Errorf("the table has\n%s\nwant %q", table, rows)
	}
}

// checkBuckets changes the exported bucket and the imported one, and reads each at the other end.
func (c *thawed) checkBuckets() {
	ctx := c.t.Context()
	follows := func(bucket, from, to string) {
		c.must(c.Publish(ctx, from, "$KV."+bucket+".tea", "4"))
		c.must(rig.Retry(ctx, func(ctx context.Context) error {
			return rig.WithJetStream(c.URL(to), func(js jetstream.JetStream) error {
				kv, err := js.KeyValue(ctx, bucket)
				if err != nil {
					return err
				}
				e, err := kv.Get(ctx, "tea")
				if err == nil && string(e.Value()) != "4" {
					err = fmt.Errorf("%s has %q in the bucket %s", to, e.Value(), bucket)
				}
				return err
			})
		}))
	}
	follows("STOCK", Edge, Hub)
	if c.Imports {
		follows("PRICES", Hub, Edge)
	}
}

// checkRules shows that the rules remember the last temperature that they have sent, and the meter's last value.
func (c *thawed) checkRules() {
	if len(c.Temps) == 0 {
		return
	}
	ctx, last := c.t.Context(), c.Temps[len(c.Temps)-1]
	c.must(errors.Join(
		c.Publish(ctx, Edge, "temp.oven", strconv.Itoa(last+2)),
		c.Publish(ctx, Edge, "temp.oven", strconv.Itoa(last+3)),
		c.Meter(ctx),
	))
	var changes []string
	for _, temp := range append(c.Temps, last+3) {
		changes = append(changes, strconv.Itoa(temp))
	}
	c.wantPayloads(Hub, Temps, changes)
	increase, err := c.Metered(ctx)
	c.must(err)
	if c.Counts && increase != c.Readings-1 {
		c.t.Errorf("the meter has risen by %d, want %d", increase, c.Readings-1)
	}
}

func (c *thawed) checkMQTT() {
	if !c.MQTT {
		return
	}
	press, err := c.Connect("press")
	c.must(err)
	defer press.Close()
	queued, err := press.Ask(nil, packet.Publish)
	c.must(err)
	retained, err := press.Ask(Subscribe(Retained.Topic), packet.Publish)
	c.must(err)
	if !press.Resumed || queued.Payload != Queued.Payload || retained.Payload != Retained.Payload {
		c.t.Errorf("the session is present: %v; queued: %q; retained: %q", press.Resumed, queued.Payload, retained.Payload)
	}
}

func (c *thawed) checkSixthRules() {
	if len(c.Recounted) > 0 {
		c.wantPayloads(Hub, Recount, c.Recounted)
		c.wantPayloads(Hub, Ring, c.Ringed)
	}
}

// checkLedgers waits until the hub counts each sale as stored. None may count as lost.
func (c *thawed) checkLedgers() {
	c.must(rig.Retry(c.t.Context(), func(ctx context.Context) error {
		var report fleet.Report
		out, err := c.Run(ctx, Hub, "edges", "--json")
		if err := errors.Join(err, json.Unmarshal([]byte(out), &report)); err != nil {
			return err
		}
		for _, e := range report.Edges {
			for _, x := range e.Exports {
				if l := x.Counts(); x.To == Sales && l.Stored == uint64(c.Sales) && l.Lost.Total().Msgs == 0 {
					return nil
				}
			}
		}
		return fmt.Errorf("no ledger has %d stored sales and no loss: %s", c.Sales, out)
	}))
}

// restartHub reads the sales from their file, where the new ones have stamps and are compressed.
func (c *thawed) restartHub() {
	ctx := c.t.Context()
	view, err := rig.Look(ctx, c.URL(Hub), Sales)
	c.must(err)
	c.must(c.Stop(Hub))
	c.must(c.Start(ctx, Hub))
	c.must(view.Check(ctx, c.URL(Hub)))
}

func (c *thawed) openCluster() {
	ctx, view := c.t.Context(), c.Views[Nodes[0]]
	if view == nil {
		return
	}
	for _, node := range Nodes {
		c.must(c.Start(ctx, node))
	}
	c.must(c.Verify(ctx))
	c.must(view.Check(ctx, c.URL(Nodes[1])))
	c.must(c.Publish(ctx, Nodes[2], "aging.1", "new"))
}
